//! Finds a broker that sends heartbeats but no longer applies the metadata, as when a disk hangs. It could take up no leadership.
//!
//! Only another live broker's progress counts as evidence. So the last broker is never fenced, and neither are brokers that all take long
//! over one large change.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::metadata::Image;
use crate::types::{BrokerId, Monotonic, Offset};

#[derive(Debug, Clone, Copy)]
struct Applied {
    offset: Offset,
    /// Since when another broker has been further while `offset` stood still.
    behind_since: Option<Monotonic>,
}

/// The metadata offsets that the brokers last reported.
#[derive(Debug, Clone, Default)]
pub(super) struct Stalls(BTreeMap<BrokerId, Applied>);

impl Stalls {
    /// Notes a heartbeat, and returns for how long the broker's metadata has stood still behind that of another.
    pub(super) fn on_heartbeat(&mut self, now: Monotonic, image: &Image, broker: BrokerId, offset: Offset) -> Duration {
        let is_behind = self.0.iter().any(|(id, other)| *id != broker && other.offset > offset && image.is_live(*id));
        let earlier = self.0.get(&broker).filter(|earlier| earlier.offset == offset).and_then(|earlier| earlier.behind_since);
        let behind_since = is_behind.then(|| earlier.unwrap_or(now));
        self.0.insert(broker, Applied { offset, behind_since });
        behind_since.map_or(Duration::ZERO, |since| now - since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::brokers::tests::with_brokers;
    use crate::metadata::{Heartbeat, Metadata, Request, WantedState};
    use crate::types::{Now, Waiter};

    fn beat(metadata: &mut Metadata, second: u64, id: i32, offset: i64) -> bool {
        let broker = BrokerId(id);
        let heartbeat = Heartbeat {
            broker,
            broker_epoch: metadata.image().broker(broker).unwrap().epoch,
            metadata_offset: Offset(offset),
            wanted: WantedState::Serving,
            offline_directories: vec![],
            cordoned_directories: vec![],
            positions: vec![],
        };
        let now = Now { monotonic: Monotonic(Duration::from_secs(second)), ..Now::default() };
        metadata.decide(now, Waiter(0), Request::Heartbeat(heartbeat)).records.iter().for_each(|record| metadata.replay(record));
        metadata.image().is_live(broker)
    }

    #[test]
    fn only_a_broker_that_stands_still_behind_another_is_fenced() {
        let mut metadata = with_brokers(&[1, 2, 3]);
        metadata.on_activate(Now::default(), None);
        for second in 0..60 {
            assert!((1..=3).all(|id| beat(&mut metadata, second, id, 1)), "all take long over the same change");
        }
        let mut fenced_at = None;
        for second in 60..120 {
            assert!(beat(&mut metadata, second, 1, 1000));
            assert!(beat(&mut metadata, second, 2, second.cast_signed()), "it is behind, and advances");
            fenced_at = fenced_at.or((!beat(&mut metadata, second, 3, 1)).then_some(second));
        }
        assert_eq!(fenced_at, Some(60 + metadata.session_timeout().as_secs()));
        assert!(beat(&mut metadata, 120, 3, 1000), "it has caught up");
    }
}
