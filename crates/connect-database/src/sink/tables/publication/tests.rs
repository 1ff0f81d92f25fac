use super::*;

const MERGE: &str = "DELETE UPDATE INSERT";
const REVERSED_MERGE: &str = "INSERT UPDATE DELETE";
const REFILL: &str = "DELETE INSERT";

fn keyed(dialect: Dialect) -> Difference {
    Difference {
        dialect,
        copy: "t".to_owned(),
        stage: "stage".to_owned(),
        retired: "retired".to_owned(),
        key: vec!["id".to_owned()],
        values: vec!["v".to_owned()],
        assigned: vec!["id".to_owned(), "v".to_owned()],
        has_own_columns: false,
        dropped: Vec::new(),
        added: Vec::new(),
        retyped: Vec::new(),
        former_key: None,
        has_new_text_key: false,
    }
}

fn keyless(dialect: Dialect) -> Difference {
    Difference { key: Vec::new(), ..keyed(dialect) }
}

fn rekeyed(dialect: Dialect) -> Difference {
    Difference { former_key: Some(vec!["v".to_owned()]), ..keyed(dialect) }
}

fn retyped(dialect: Dialect) -> Difference {
    Difference { retyped: vec![Typed { name: "v".to_owned(), declared: "date".to_owned() }], ..keyed(dialect) }
}

fn nothing() -> Attachments {
    Attachments { primary_key: Some("t_pkey".to_owned()), cascade: None, fixture: None }
}

fn cascade() -> Attachments {
    Attachments { cascade: Some("link".to_owned()), ..nothing() }
}

fn trigger() -> Attachments {
    Attachments { fixture: Some("audit".to_owned()), ..nothing() }
}

/// The first word of each statement. MySQL commits those before a `|` by themselves.
fn verbs(difference: &Difference, attachments: &Attachments) -> Vec<String> {
    let verb = |statement: &String| statement.split(' ').next().unwrap().to_owned();
    let describe = |attempt: &Attempt| {
        let first = attempt.first.iter().flat_map(|statement| [verb(statement), "|".to_owned()]);
        Vec::from_iter(first.chain(attempt.transaction.iter().map(verb))).join(" ")
    };
    difference.attempts(attachments).unwrap().iter().map(describe).collect()
}

#[test]
fn a_table_that_keeps_its_key_is_merged_before_it_is_refilled() {
    for dialect in [Dialect::Postgres, Dialect::MySql] {
        assert_eq!(verbs(&keyed(dialect), &nothing()), [MERGE, REVERSED_MERGE, REFILL]);
        assert_eq!(verbs(&keyless(dialect), &nothing()), [REFILL]);
    }
}

#[test]
fn no_refill_loses_the_users_columns_or_the_rows_of_another_table() {
    for dialect in [Dialect::Postgres, Dialect::MySql] {
        assert_eq!(verbs(&Difference { has_own_columns: true, ..keyed(dialect) }, &nothing()), [MERGE, REVERSED_MERGE]);
        assert_eq!(verbs(&keyed(dialect), &cascade()), [MERGE, REVERSED_MERGE]);
    }
}

#[test]
fn a_new_key_replaces_all_rows() {
    assert_eq!(verbs(&rekeyed(Dialect::Postgres), &nothing()), ["DELETE SET ALTER INSERT ALTER"]);
    assert_eq!(verbs(&rekeyed(Dialect::MySql), &nothing()), ["RENAME |"]);
    assert_eq!(verbs(&Difference { has_new_text_key: true, ..keyed(Dialect::MySql) }, &nothing()), ["RENAME |"]);
}

#[test]
fn a_new_type_replaces_all_rows_only_as_the_last_resort() {
    let in_postgres = ["ALTER DELETE UPDATE INSERT", "ALTER INSERT UPDATE DELETE", "ALTER DELETE INSERT", "DELETE SET ALTER INSERT"];
    assert_eq!(verbs(&retyped(Dialect::Postgres), &nothing()), in_postgres);
    assert_eq!(verbs(&retyped(Dialect::Postgres), &cascade()), in_postgres[..2]);
    let in_mysql = ["ALTER | DELETE UPDATE INSERT", "ALTER | INSERT UPDATE DELETE", "ALTER | DELETE INSERT", "RENAME |"];
    assert_eq!(verbs(&retyped(Dialect::MySql), &nothing()), in_mysql);
    assert_eq!(verbs(&retyped(Dialect::MySql), &trigger()), in_mysql[..3]);
}

#[test]
fn a_repair_without_a_safe_attempt_names_the_obstacle() {
    let cases = [
        (keyless(Dialect::Postgres), cascade(), "link"),
        (rekeyed(Dialect::Postgres), cascade(), "link"),
        (rekeyed(Dialect::MySql), trigger(), "audit"),
    ];
    for (difference, attachments, name) in cases {
        assert!(difference.attempts(&attachments).err().unwrap().to_string().contains(name));
    }
}

#[test]
fn a_merge_corrects_the_spelling_of_a_key_without_other_columns() {
    let update = |dialect| Difference { values: Vec::new(), assigned: vec!["id".to_owned()], ..keyed(dialect) }.merge().remove(1);
    assert_eq!(update(Dialect::MySql), "UPDATE t c JOIN stage s ON c.id = s.id SET c.id = s.id");
    assert_eq!(update(Dialect::Postgres), "UPDATE t c SET id = s.id FROM stage s WHERE c.id = s.id AND ROW(c.id)::text <> ROW(s.id)::text");
}
