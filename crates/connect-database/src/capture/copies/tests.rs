use milena_connect_api::Json;

use super::*;
use crate::capture::mapping::Mapping;
use crate::capture::tests::table;

const DELAY: Duration = Duration::from_secs(10);

fn keyed() -> Table {
    table("t", &[("id", Mapping::Int64, true)])
}

fn begin(copies: &mut Copies, table: &Table) {
    assert_eq!(copies.due(), std::slice::from_ref(&table.name));
    copies.on_due(&table.name);
    copies.on_reading(&table.name);
    copies.on_truncating(table);
    copies.on_columns_sent(table);
    copies.on_begun(&table.name, true);
    copies.on_staged(&table.name);
}

/// Its first copy has taken a minute.
fn copied(table: &Table) -> Copies {
    let mut copies = Copies::restore(StoredCopies::default(), Some(DELAY));
    copies.on_listing(&BTreeSet::from([table.name.clone()]));
    begin(&mut copies, table);
    copies.now = Duration::from_secs(60);
    assert!(copies.on_completed(&table.name));
    copies
}

fn current_at(copies: &mut Copies, time_ms: i64) -> Option<i64> {
    copies.is_listed = true;
    copies.on_compared(Some(time_ms), BTreeSet::new());
    copies.checkpoint(|_| false, ToString::to_string).unwrap().tables[0].current_at_ms
}

#[test]
fn no_table_is_current_while_anything_about_it_is_undecided() {
    let table = keyed();
    assert_eq!(current_at(&mut copied(&table), 7), Some(7));
    let doubts: [fn(&mut Copies, &TableName); 4] = [
        |copies, name| copies.on_ddl(name),
        |copies, name| copies.outdate(name, "a migration", true),
        |copies, name| copies.on_missed_change(name, "a cascade"),
        |copies, name| drop(copies.uncovered.insert(name.clone(), Uncovered { cause: String::new(), remedy: String::new() })),
    ];
    for doubt in doubts {
        let mut copies = copied(&table);
        doubt(&mut copies, &table.name);
        assert_eq!(current_at(&mut copies, 7), None);
    }
    let mut copies = copied(&table);
    current_at(&mut copies, 7);
    assert_eq!(copies.checkpoint(|_| true, ToString::to_string).unwrap().tables[0].current_at_ms, None);
    copies.on_compared(Some(8), BTreeSet::from([table.name.clone()]));
    assert_eq!(copies.checkpoint(|_| false, ToString::to_string).unwrap().tables[0].current_at_ms, None);
    copies.on_ddl(&TableName::new("public", "new"));
    assert_eq!(copies.checkpoint(|_| false, ToString::to_string), None);
}

#[test]
fn a_cascade_lets_the_snapshot_end_and_the_next_one_rest() {
    let table = keyed();
    let mut copies = copied(&table);
    copies.on_missed_change(&table.name, "a cascade");
    assert_eq!(copies.compare(&table), Fit::Same);
    copies.now = Duration::from_secs(599);
    assert!(copies.due().is_empty());
    copies.now = Duration::from_secs(600);
    copies.streamed_ms = Some(5);
    begin(&mut copies, &table);
    copies.on_missed_change(&table.name, "another cascade");
    assert!(copies.take_abandoned().is_empty());
    copies.now = Duration::from_secs(602);
    assert!(copies.on_completed(&table.name));
    assert_eq!(current_at(&mut copies, 9), Some(5));
    assert_eq!(copies.compare(&table), Fit::Same);
    copies.now = Duration::from_secs(619);
    assert!(copies.due().is_empty());
    copies.now = Duration::from_secs(620);
    begin(&mut copies, &table);
    assert!(copies.on_completed(&table.name));
    assert_eq!(current_at(&mut copies, 11), Some(11));
}

#[test]
fn a_migration_does_not_wait_for_the_rest_of_a_stale_table() {
    let table = keyed();
    let mut copies = copied(&table);
    copies.on_missed_change(&table.name, "a cascade");
    copies.report(&table.name, "a migration", Remedy::CopyAgain);
    assert_eq!(copies.compare(&table), Fit::Changed);
    copies.now += DELAY;
    begin(&mut copies, &table);
}

#[test]
fn a_failed_snapshot_is_aborted_rests_and_is_tried_first() {
    let table = keyed();
    let mut copies = copied(&table);
    copies.on_missed_change(&table.name, "a cascade");
    copies.now = Duration::from_secs(600);
    begin(&mut copies, &table);
    copies.now = Duration::from_secs(610);
    copies.on_failed(&table.name, "NaN".to_owned(), true);
    assert_eq!(copies.take_abandoned(), std::slice::from_ref(&table.name));
    assert!(copies.is_waiting(&table.name), "the changes during the snapshot have been discarded with it");
    copies.now = Duration::from_secs(699);
    assert!(copies.due().is_empty());
    copies.now = Duration::from_secs(700);
    assert!(!copies.due().is_empty() && copies.on_due(&table.name));
}

#[test]
fn a_failed_trial_lets_the_changes_flow() {
    let table = keyed();
    let mut copies = copied(&table);
    copies.on_unreadable(Some(&table.name), "NaN");
    assert!(copies.on_due(&table.name));
    copies.on_failed(&table.name, "NaN".to_owned(), true);
    assert_eq!(copies.compare(&table), Fit::Same);
    assert!(!copies.status()[0].is_being_repaired());
}

/// The definitions of PostgreSQL's offsets.
const OF_0_6: &str = r#"{"newest":7,"tables":{}}"#;
const SINCE_0_7: &str = r#"{"newest":7,"is_complete":false,"tables":{}}"#;

/// What a release before 0.8.0 has stored for a copied table.
fn released(table: &Table) -> Json {
    let mut stored = serde_json::to_value(copied(table).store()).unwrap();
    stored["outlines"][0][1].as_object_mut().unwrap().remove("kept_forms");
    stored
}

fn restart(stored: Json, definitions: Option<&str>) -> Copies {
    Copies::restore(crate::migration::complete_copies(serde_json::from_value(stored).unwrap(), definitions), Some(DELAY))
}

#[test]
fn a_table_is_repaired_once_when_the_form_of_its_values_changes() {
    let plain = keyed();
    let mut kept = keyed();
    kept.columns[0].keeps_form = true;
    kept.outline = Outline::of(&kept.columns);
    assert_eq!(copied(&plain).compare(&kept), Fit::Changed);
    assert_eq!(copied(&kept).compare(&plain), Fit::Changed);
    assert_eq!(copied(&kept).compare(&kept), Fit::Same);
    assert_eq!(restart(released(&plain), Some(OF_0_6)).compare(&plain), Fit::Same);

    // A restart before the first comparison does not forget the repair.
    let upgraded = restart(released(&plain), Some(OF_0_6));
    assert_eq!(restart(serde_json::to_value(upgraded.store()).unwrap(), Some(SINCE_0_7)).compare(&kept), Fit::Changed);

    let mut upgraded = restart(released(&kept), Some(SINCE_0_7));
    assert_eq!(upgraded.compare(&kept), Fit::Same);
    assert_eq!(upgraded.compare(&plain), Fit::Changed);
}
