//! Sends a follower's response through the object store (`replica/tier/transit`), and only a reference over the connection.

use std::io;
use std::sync::Arc;

use milena_engine::replica::transit::{Breaker, Demand, Reference};
use milena_engine::types::Monotonic;
use milena_node::observability::metrics::racks::{Flow, Proximity};
use milena_node::runtime::compression::{PIECE_BYTES, PIECE_CONTENT_MAX};
use milena_node::runtime::transport::Transport;
use milena_protocol::api::{self as wire, ApiKey};
use milena_protocol::extensions;
use milena_protocol::messages::fetch_response::FetchResponse;
use milena_storage::replica::Replicas;
use milena_storage::replica::tier::Tier;
use milena_storage::replica::tier::transit::Parcel;

use super::{Output, ReplyHead};

/// The route of one connection.
#[derive(Debug, Default)]
pub(super) struct Route {
    breaker: Breaker,
    demand: Demand,
    /// The current output is meant for the store.
    is_on: bool,
    /// Taken when the copy begins.
    diverted: Option<Diverted>,
}

#[derive(Debug)]
struct Diverted {
    tier: Arc<Tier>,
    parcel: Parcel,
    reply: ReplyHead,
    proximity: Proximity,
}

impl Output {
    /// Whether the connection has fetched a routed partition.
    pub(crate) fn is_on_route(&self) -> bool {
        self.route.is_some()
    }

    /// Whether the store has failed for this connection within the last seconds.
    pub(crate) fn is_route_paused(&self, now: Monotonic) -> bool {
        self.route.as_ref().is_some_and(|route| route.breaker.is_paused(now))
    }

    /// Whether the connection's recent traffic is large enough for the route to save money.
    pub(crate) fn has_route_demand(&mut self, tier: &Tier, now: Monotonic) -> bool {
        self.route().demand.is_enough(now, tier.transit_interval()) || !tier.store.bills_requests()
    }

    /// Counts the bytes of a response after any compression.
    pub(super) fn note_route_bytes(&mut self, bytes: u64) {
        if let Some(route) = &mut self.route {
            route.demand.on_sent(bytes);
        }
    }

    /// Diverts the finished frame to the store, unless it is small, other frames precede it, or the memory for its copy is not free.
    /// Returns whether it did. The frame's bytes are then counted when their way is known.
    pub(crate) fn try_to_divert(&mut self, tier: &Arc<Tier>, reply: ReplyHead, proximity: Proximity) -> bool {
        let size = self.frame_size() as usize;
        if self.frame_start > 0 || !tier.is_worth_transit(size) {
            return false;
        }
        let framing = size.div_ceil(PIECE_BYTES) * (PIECE_CONTENT_MAX - PIECE_BYTES);
        let Some(parcel) = tier.new_parcel(size + framing) else { return false };
        let route = self.route();
        route.is_on = true;
        route.diverted = Some(Diverted { tier: Arc::clone(tier), parcel, reply, proximity });
        true
    }

    pub(super) fn is_diverted(&self) -> bool {
        self.route.as_ref().is_some_and(|route| route.is_on)
    }

    /// Replaces the output by a reference to its copy in the store, or else sends that copy. After a cancellation, nothing more is sent.
    pub(super) async fn send_diverted(&mut self, transport: &mut Transport, replicas: &Replicas) -> io::Result<()> {
        let diverted = self.route().diverted.take().ok_or_else(|| io::Error::other("the response to a follower was cancelled"))?;
        let Diverted { tier, mut parcel, reply, proximity } = diverted;
        let is_compressed = self.is_compressed();
        self.copy_pieces(replicas, |piece| parcel.append(piece)).await?;
        let length = parcel.length() as u64;
        if is_compressed {
            self.note_route_bytes(length);
        }
        let counters = &replicas.node.metrics.rack_bytes;
        let direct_bytes = counters.of(Flow::Replication, proximity);
        if let Some(reference) = self.put(&tier, &mut parcel).await {
            self.push_reference(reply, &reference)?;
            counters.through_store.add(length);
            direct_bytes.add(self.frame_size().into());
        } else {
            direct_bytes.add(length);
            for part in parcel.take_parts() {
                transport.write_all(&part).await?;
            }
        }
        self.route().is_on = false;
        Ok(())
    }

    /// `None` if compression has made the response small, or if the store fails.
    async fn put(&mut self, tier: &Tier, parcel: &mut Parcel) -> Option<Reference> {
        if !tier.is_worth_transit(parcel.length()) {
            return None;
        }
        let stored = tier.put_response(parcel).await;
        match stored {
            Ok(_) => self.route().breaker.on_success(),
            Err(_) => self.route().breaker.on_failure(tier.node.monotonic()),
        }
        stored.ok()
    }

    fn push_reference(&mut self, reply: ReplyHead, reference: &Reference) -> io::Result<()> {
        let unknown_tagged_fields = vec![extensions::STORE_REFERENCE.with(reference.to_bytes())];
        let response = FetchResponse { unknown_tagged_fields, ..FetchResponse::default() };
        let encoder = self.begin_frame(reply.correlation_id, wire::response_header_version(ApiKey::Fetch, reply.version));
        response.encode(encoder, reply.version).map_err(io::Error::other)?;
        self.end_frame();
        Ok(())
    }

    fn route(&mut self) -> &mut Route {
        self.route.get_or_insert_default()
    }
}
