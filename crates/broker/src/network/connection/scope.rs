//! What differs between the connections of broker listeners and those of a controller listener.

use std::sync::Arc;

use super::receive::Receive;
use crate::api::context::{Broker, ListenerKind};
use crate::controller::MAX_QUORUM_REQUEST_BYTES;
use crate::runtime::admission::Admission;
use crate::runtime::shutdown::Stopping;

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
    pub(crate) fn controller(broker: &Broker) -> Self {
        let max_frame = broker.config.connections.request_max_bytes.max(MAX_QUORUM_REQUEST_BYTES);
        let admission = Arc::new(Admission::new(2 * max_frame));
        Self::Controller(Arc::new(ControllerScope { admission, max_frame, stopping: Stopping::default() }))
    }

    pub(super) fn kind(&self) -> ListenerKind {
        match self {
            Self::Broker => ListenerKind::Broker,
            Self::Controller(_) => ListenerKind::Controller,
        }
    }

    pub(super) fn stopping<'a>(&'a self, broker: &'a Broker) -> &'a Stopping {
        match self {
            Self::Broker => &broker.stopping,
            Self::Controller(scope) => &scope.stopping,
        }
    }

    pub(super) fn admission<'a>(&'a self, broker: &'a Broker) -> &'a Arc<Admission> {
        match self {
            Self::Broker => &broker.admission,
            Self::Controller(scope) => &scope.admission,
        }
    }

    pub(super) fn receive(&self, broker: &Broker) -> Receive {
        let max_frame = match self {
            Self::Broker => broker.config.connections.request_max_bytes,
            Self::Controller(scope) => scope.max_frame,
        };
        Receive::new(Arc::clone(self.admission(broker)), max_frame)
    }
}
