//! Opens every TCP connection to another node.
//!
//! For a name, a dial starts a lookup and meanwhile tries the name's last addresses, so slow or silent name servers do not delay it. It
//! starts on the next address when an attempt fails or has lasted for [`STAGGER`] (RFC 8305), and adds the addresses that the lookup finds.
//! A dial has no deadline of its own.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use milena_os::net::Stream;

use super::peer::Address;
use super::resolver::{Known, Resolver, is_name};

/// The time between two attempts, and the longest that a dial with addresses waits for a lookup.
const STAGGER: Duration = Duration::from_millis(250);
/// A dial that hangs repeats the lookup after this long, because the node may have moved meanwhile.
const REFRESH_AFTER: Duration = Duration::from_secs(1);

/// When a dial uses a name's last addresses, which may belong to another node by now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LastAddresses {
    /// For a caller that checks who responds, or that keeps no connection.
    AtOnce,
    /// Only if the lookup fails or takes longer than [`STAGGER`].
    AsFallback,
}

/// The addresses that one dial has tried.
#[derive(Debug, Default)]
struct Tried {
    /// In the order of their latest attempts.
    all: Vec<SocketAddr>,
    in_flight: Vec<SocketAddr>,
    next_at: Duration,
}

/// Connects to `address` and passes the stream to `complete`, whose error counts as a failure of that one IP address.
///
/// Errors: that of the last attempt, with its kind, once every address has failed; or the lookup has found none.
pub async fn dial<T, F: Future<Output = io::Result<T>>>(
    resolver: &Resolver,
    address: &Address,
    last_addresses: LastAddresses,
    complete: impl Fn(Stream) -> F,
) -> io::Result<T> {
    let (os, host) = (resolver.os(), address.host.as_str());
    if !is_name(host) {
        let ip = host.parse().map_err(io::Error::other)?;
        return complete(os.net.connect(SocketAddr::new(ip, address.port)).await?).await;
    }
    let name = resolver.refresh(host);
    let mut changes = name.subscribe();
    let lookup_due = changes.borrow().began_at.map_or(Duration::ZERO, |began_at| began_at + STAGGER);
    if last_addresses == LastAddresses::AsFallback {
        os.clock.timeout_at(lookup_due, changes.wait_for(|known| known.began_at.is_none())).await;
    }
    let (name, complete) = (&name, &complete);
    let attempt = |target: SocketAddr| async move {
        let mut with_port = target;
        with_port.set_port(address.port);
        let explain = |error: io::Error| {
            let message = name.borrow().explain(host, os.clock.monotonic(), &format!("{}: {error}", target.ip()));
            io::Error::new(error.kind(), message)
        };
        let result = match os.net.connect(with_port).await {
            Ok(stream) => complete(stream).await,
            Err(error) => Err(explain(error)),
        };
        (target, result)
    };
    let mut attempts = FuturesUnordered::new();
    let mut tried = Tried::default();
    let mut failure = None;
    loop {
        let now = os.clock.monotonic();
        let known = changes.borrow_and_update().clone();
        attempts.extend(tried.start_next(now, &known).map(attempt));
        let awaits_lookup = known.began_at.is_some() && (failure.is_none() || now < lookup_due);
        if attempts.is_empty() && !awaits_lookup {
            return Err(failure.unwrap_or_else(|| io::Error::other(known.explain(host, now, "no address"))));
        }
        if now >= known.ended_at + REFRESH_AFTER {
            resolver.refresh(host);
        }
        let wake_at = [tried.next_at, lookup_due].into_iter().filter(|at| *at > now).min().unwrap_or(now + STAGGER);
        tokio::select! {
            biased;
            Some((target, result)) = attempts.next() => match result {
                Ok(connection) => {
                    name.send_if_modified(|known| {
                        known.prefer(target);
                        false
                    });
                    return Ok(connection);
                }
                Err(error) => {
                    tried.in_flight.retain(|other| *other != target);
                    failure = Some(error);
                }
            },
            _ = changes.changed() => {}
            () = os.clock.sleep_until(wake_at) => {}
        }
    }
}

impl Tried {
    /// The address to try now, if any.
    ///
    /// While an attempt hangs, the addresses that have failed are tried again: a node behind one dead address may be restarting.
    fn start_next(&mut self, now: Duration, known: &Known) -> Option<SocketAddr> {
        let is_listed = |address: &&SocketAddr| known.addresses.contains(address);
        let is_due = now >= self.next_at;
        let is_waiting = self.all.last().filter(is_listed).is_some_and(|latest| self.in_flight.contains(latest));
        let untried = known.addresses.iter().find(|address| !self.all.contains(address)).filter(|_| is_due || !is_waiting);
        let failed = self.all.iter().filter(is_listed).find(|address| !self.in_flight.contains(address));
        let next = *untried.or(failed.filter(|_| is_due && !self.in_flight.is_empty()))?;
        self.all.retain(|other| *other != next);
        self.all.push(next);
        self.in_flight.push(next);
        self.next_at = now + STAGGER;
        Some(next)
    }
}

#[cfg(test)]
mod tests;
