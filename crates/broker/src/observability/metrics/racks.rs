//! Counts bytes by whether they cross between racks.

use super::{Counter, Metric, MetricKind};

/// What the bytes are for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flow {
    Produce,
    Fetch,
    Replication,
}

/// Where the other end of a connection is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Proximity {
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
    pub(crate) fn between(one: Option<&str>, other: Option<&str>) -> Self {
        match one.zip(other) {
            Some((one, other)) if one == other => Self::SameRack,
            Some(_) => Self::OtherRack,
            None => Self::Unknown,
        }
    }
}

/// A count for each kind of traffic and each proximity. All series are written, so that a ratio of them is defined.
#[derive(Debug, Default)]
pub struct ByRack([[Counter; PROXIMITIES.len()]; FLOWS.len()]);

impl ByRack {
    pub(crate) fn of(&self, flow: Flow, proximity: Proximity) -> &Counter {
        &self.0[flow as usize][proximity as usize]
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
    }
}
