//! The table of Kafka's releases agrees with the feature levels that are served.

use milena_config::releases::{feature_levels, level_of, name_of, names, needed_by};

use crate::metadata::{METADATA_LOWEST, METADATA_VERSION, SUPPORTED_FEATURES};

#[test]
fn a_release_is_its_last_metadata_version() {
    for (name, level) in
        [("3.9", 21), ("3.9-IV0", 21), ("4.0", 25), ("4.0-IV1", 23), ("4.3", METADATA_VERSION), ("3.3-IV3", METADATA_LOWEST)]
    {
        assert_eq!(level_of(name), Ok(level), "{name}");
    }
    for name in ["9.9", "4", "4.3-IV", "4.3-IV1", "", "metadata"] {
        assert!(level_of(name).is_err(), "{name}");
    }
    assert_eq!(name_of(29), Ok("4.2-IV1"));
    assert!(names().map(level_of).eq((METADATA_LOWEST..=METADATA_VERSION).map(Ok)));
}

#[test]
fn levels_and_needs() {
    let levels = |version| feature_levels(version).map(|(_, level)| level).collect::<Vec<_>>();
    assert_eq!((levels(20), levels(24), levels(30)), (vec![0; 6], vec![1, 2, 1, 0, 0, 0], vec![1, 2, 1, 1, 1, 1]));
    assert_eq!(needed_by("eligible.leader.replicas.version", 1), Ok(Some(23)));
    assert_eq!(needed_by("transaction.version", 2), Ok(None));
    assert!(needed_by("share.version", 9).is_err() && needed_by("nosuch", 1).is_err());
}

#[test]
fn nothing_is_served_that_no_release_has() {
    let mut features = SUPPORTED_FEATURES.iter().filter(|feature| feature.name != "metadata.version");
    assert!(features.all(|feature| needed_by(feature.name, feature.highest).is_ok()));
}
