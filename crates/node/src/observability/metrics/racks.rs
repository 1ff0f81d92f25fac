//! Counts bytes by whether they cross between racks, and the requests that replace crossings.

use super::{Counter, Metric, MetricKind};

/// What the bytes are for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    Produce,
    Fetch,
    Replication,
}

/// Where the other end of a connection is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Proximity {
    SameRack,
    OtherRack,
    /// One end has no rack.
    #[default]
    Unknown,
}

const FLOWS: [(Flow, &str); 3] = [(Flow::Produce, "produce"), (Flow::Fetch, "fetch"), (Flow::Replication, "replication")];
const PROXIMITIES: [(Proximity, &str); 3] =
    [(Proximity::SameRack, "same"), (Proximity::OtherRack, "other"), (Proximity::Unknown, "unknown")];

impl Proximity {
    pub fn between(one: Option<&str>, other: Option<&str>) -> Self {
        match one.zip(other) {
            Some((one, other)) if one == other => Self::SameRack,
            Some(_) => Self::OtherRack,
            None => Self::Unknown,
        }
    }
}

/// A count for each kind of traffic and each proximity. All series are written, so that a ratio of them is defined.
#[derive(Debug, Default)]
pub struct ByRack {
    direct: [[Counter; PROXIMITIES.len()]; FLOWS.len()],
    pub through_store: Counter,
}

impl ByRack {
    pub fn of(&self, flow: Flow, proximity: Proximity) -> &Counter {
        &self.direct[flow as usize][proximity as usize]
    }
}

impl Metric for ByRack {
    const KIND: MetricKind = MetricKind::Counter;
    const LABEL: Option<&'static str> = Some("traffic, peer");

    fn write(&self, name: &str, _labels: &str, out: &mut String) {
        for (flow, traffic) in FLOWS {
            for (proximity, peer) in PROXIMITIES {
                self.of(flow, proximity).write(name, &format!("traffic=\"{traffic}\",peer=\"{peer}\""), out);
            }
        }
        self.through_store.write(name, "traffic=\"replication\",peer=\"store\"", out);
    }
}

/// A kind of request to the object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Put,
    Get,
    List,
    Delete,
}

impl Operation {
    const ALL: [Self; 4] = [Self::Put, Self::Get, Self::List, Self::Delete];

    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::List => "list",
            Self::Delete => "delete",
        }
    }
}

/// A count for each kind of request to the object store.
#[derive(Debug, Default)]
pub struct ByOperation([Counter; Operation::ALL.len()]);

impl ByOperation {
    pub fn of(&self, operation: Operation) -> &Counter {
        &self.0[operation as usize]
    }
}

impl Metric for ByOperation {
    const KIND: MetricKind = MetricKind::Counter;
    const LABEL: Option<&'static str> = Some("operation");

    fn write(&self, name: &str, _labels: &str, out: &mut String) {
        for operation in Operation::ALL {
            self.of(operation).write(name, &format!("operation=\"{}\"", operation.name()), out);
        }
    }
}
