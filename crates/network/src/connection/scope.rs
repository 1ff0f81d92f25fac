//! What differs between the connections of broker listeners and those of a controller listener.

use std::sync::Arc;

use milena_control::cluster::NodeContext;
use milena_control::controller::MAX_QUORUM_REQUEST_BYTES;
use milena_node::runtime::admission::Admission;
use milena_node::runtime::shutdown::Stopping;
use milena_requests::api::context::ListenerKind;

use super::receive::Receive;

#[derive(Debug, Clone)]
pub(crate) enum Scope {
    Broker,
    Controller(Arc<ControllerScope>),
}

#[derive(Debug)]
pub(crate) struct ControllerScope {
    admission: Arc<Admission>,
    max_frame: usize,
    /// Never signalled: the connections end when their listener is dropped.
    stopping: Stopping,
}

impl Scope {
    pub(crate) fn controller(node: &NodeContext) -> Self {
        let max_frame = node.config.connections.request_max_bytes.max(MAX_QUORUM_REQUEST_BYTES);
        let admission = Arc::new(Admission::new(2 * max_frame));
        Self::Controller(Arc::new(ControllerScope { admission, max_frame, stopping: Stopping::default() }))
    }

    pub(super) fn kind(&self) -> ListenerKind {
        match self {
            Self::Broker => ListenerKind::Broker,
            Self::Controller(_) => ListenerKind::Controller,
        }
    }

    pub(super) fn stopping<'a>(&'a self, node: &'a NodeContext) -> &'a Stopping {
        match self {
            Self::Broker => &node.stopping,
            Self::Controller(scope) => &scope.stopping,
        }
    }

    fn admission<'a>(&'a self, node: &'a NodeContext) -> &'a Arc<Admission> {
        match self {
            Self::Broker => &node.admission,
            Self::Controller(scope) => &scope.admission,
        }
    }

    pub(super) fn receive(&self, node: &NodeContext) -> Receive {
        let max_frame = match self {
            Self::Broker => node.config.connections.request_max_bytes,
            Self::Controller(scope) => scope.max_frame,
        };
        Receive::new(Arc::clone(self.admission(node)), max_frame)
    }
}
