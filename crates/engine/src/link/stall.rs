//! Notices a copy that cannot reach the source's end, because the source sends no batch for its last offsets.

use std::time::Duration;

use crate::types::{Monotonic, Offset};

const STALL_AFTER: Duration = Duration::from_secs(3);

/// Where a copy has been getting only empty responses, and since when.
#[derive(Debug, Default)]
pub struct Stall(Option<(Offset, Monotonic)>);

impl Stall {
    /// Returns whether the copy has stalled. `had_room` says that no quota and no size limit can have kept a batch out of the response.
    pub fn on_response(&mut self, now: Monotonic, copy_end: Offset, source_end: Offset, had_room: bool) -> bool {
        let since = self.0.filter(|(end, _)| *end == copy_end).map_or(now, |(_, since)| since);
        self.0 = (had_room && copy_end < source_end).then_some((copy_end, since));
        self.0.is_some() && now - since >= STALL_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_empty_responses_below_the_end_are_a_stall() {
        let script = [
            ("caught up", 0, (5, 5, true), false),
            ("idle", 10, (5, 5, true), false),
            ("behind", 11, (5, 9, true), false),
            ("progress", 20, (6, 9, true), false),
            ("throttled", 30, (6, 9, false), false),
            ("empty", 31, (6, 9, true), false),
            ("still empty", 34, (6, 9, true), true),
            ("a new record has arrived", 35, (10, 10, true), false),
        ];
        let mut stall = Stall::default();
        for (name, second, (copy_end, source_end, had_room), expected) in script {
            let now = Monotonic(Duration::from_secs(second));
            assert_eq!(stall.on_response(now, Offset(copy_end), Offset(source_end), had_room), expected, "{name}");
        }
    }
}
