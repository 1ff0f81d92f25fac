//! Logs and counts denied operations.

use std::net::SocketAddr;

use milena_support::{Counts, Limiter};

use super::{Operation, Resource, are_acls_loaded};
use crate::api::context::{Broker, Principal};
use crate::audit::event::Actor;
use crate::audit::sampler::{Happening, Sample};

/// Further denials in the same second are only counted, so that a client cannot fill the log.
const LINES_PER_SECOND: u32 = 100;
/// A group id can have 32 KiB.
const NAME_BYTES_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Denials(Limiter<1, LINES_PER_SECOND>);

impl Denials {
    #[cold]
    pub(super) fn log(&self, broker: &Broker, principal: &Principal, peer: &SocketAddr, operation: Operation, resource: Resource<'_>) {
        broker.node.metrics.authorization_denials.increment();
        let now = broker.node.monotonic();
        let Some(Counts { suppressed, .. }) = self.0.admit_at(now.0, ()) else { return };
        let hint =
            (!are_acls_loaded(broker)).then_some("the ACLs are not loaded yet; the principals of controllers must be in super.users");
        tracing::info!(
            principal = principal.to_string(),
            operation = operation.name(),
            resource_type = resource.kind.name(),
            resource = &resource.name[..resource.name.floor_char_boundary(NAME_BYTES_MAX)],
            address = %peer.ip().to_canonical(),
            suppressed = (suppressed > 0).then_some(suppressed),
            hint,
            "authorization_denied"
        );
    }
}

/// A denial for the audit log.
#[cold]
pub(super) fn sample(principal: &Principal, peer: &SocketAddr, operation: Operation, resource: Resource<'_>) -> Sample {
    let (operation, kind, name) = (operation.name().to_owned(), resource.kind.name().to_owned(), resource.name.to_owned());
    Sample { actor: Actor::new(&principal.to_string(), Some(peer.ip())), happening: Happening::Denial { operation, kind, name } }
}
