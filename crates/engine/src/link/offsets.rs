//! Decides which offset a group gets in a copy.

/// A group's position in one partition of the source.
#[derive(Debug, Clone, Copy)]
pub struct SourcePosition {
    pub offset: i64,
    pub leader_epoch: i32,
    /// The partition's end, read before the offset.
    pub end: Option<i64>,
    /// The group has members.
    pub is_active: bool,
    /// A share group has finished every record. Kafka's stored start offset then still trails by the last acknowledgements.
    pub is_drained: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopiedPosition {
    pub offset: i64,
    pub leader_epoch: i32,
    /// The offset was lowered, and will rise with the copy.
    pub is_behind: bool,
}

/// An offset beyond the copy is lowered to the copy's end, so that a failover skips nothing.
pub fn copied_position(source: SourcePosition, copy_end: i64, copy_epoch: i32) -> CopiedPosition {
    let wanted = source.end.filter(|_| source.is_drained).map_or(source.offset, |end| end.max(source.offset));
    // A client may commit an offset beyond the end of the source too.
    let is_behind = wanted > copy_end && (source.is_active || source.end != Some(copy_end));
    let is_exact = wanted <= copy_end && source.leader_epoch < copy_epoch;
    let copied = CopiedPosition { offset: wanted.min(copy_end), leader_epoch: if is_exact { source.leader_epoch } else { -1 }, is_behind };
    assert!(copied.offset <= copy_end && copied.leader_epoch < copy_epoch.max(0), "no group is ahead of its copy");
    copied
}

/// What happens to one partition of a group that clients have joined in this cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Import {
    Write,
    /// The offset is current, or the group has gone further here.
    Keep,
    /// The group has an offset of its own here, but is further in the source or goes on there.
    Conflict,
}

/// `previous` is the offset that the link has copied last. While the group still has it, it has not used the partition here.
///
/// A group that `goes_on_in_source` has not moved, so its offsets here may come from a rehearsal and would skip records.
/// If it `is_reading` the topic here without an offset, its members have started where `auto.offset.reset` says.
pub fn import_into_joined(own: Option<i64>, previous: Option<i64>, wanted: i64, goes_on_in_source: bool, is_reading: bool) -> Import {
    match own {
        None if goes_on_in_source && is_reading => Import::Conflict,
        None => Import::Write,
        Some(own) if own == wanted => Import::Keep,
        Some(own) if Some(own) == previous => Import::Write,
        Some(own) if own > wanted && !goes_on_in_source => Import::Keep,
        Some(_) => Import::Conflict,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_never_passes_the_copy() {
        let idle = SourcePosition { offset: 7, leader_epoch: 2, end: Some(10), is_active: false, is_drained: false };
        let cases = [
            ("within the copy", idle, 10, (7, 2, false)),
            ("beyond the copy", idle, 5, (5, -1, true)),
            ("beyond the source", SourcePosition { offset: 99, ..idle }, 10, (10, -1, false)),
            ("beyond the source, with members", SourcePosition { offset: 99, is_active: true, ..idle }, 10, (10, -1, true)),
            ("an epoch that the copy has not reached", SourcePosition { leader_epoch: 12, ..idle }, 10, (7, -1, false)),
            ("a drained share group", SourcePosition { is_drained: true, leader_epoch: -1, ..idle }, 10, (10, -1, false)),
        ];
        for (name, source, copy_end, (offset, leader_epoch, is_behind)) in cases {
            assert_eq!(copied_position(source, copy_end, 12), CopiedPosition { offset, leader_epoch, is_behind }, "{name}");
        }
    }

    #[test]
    fn a_joined_group_gets_only_the_partitions_that_it_has_not_used() {
        let cases = [
            ("a later wave", None, None, Import::Write),
            ("the copy has grown", Some(2), Some(2), Import::Write),
            ("the source has rewound", Some(9), Some(9), Import::Write),
            ("current", Some(4), Some(2), Import::Keep),
            ("further here", Some(9), Some(2), Import::Keep),
            ("used here and in the source", Some(3), Some(2), Import::Conflict),
            ("copied by an earlier driver", Some(2), None, Import::Conflict),
        ];
        for (name, own, previous, expected) in cases {
            assert_eq!(import_into_joined(own, previous, 4, false, true), expected, "{name}");
        }
        assert_eq!(import_into_joined(Some(9), Some(2), 4, true, false), Import::Conflict, "further here after a rehearsal");
        assert_eq!(import_into_joined(None, None, 4, true, true), Import::Conflict, "started here before the link saw it");
        assert_eq!(import_into_joined(None, Some(4), 4, true, false), Import::Write, "stopped again");
    }
}
