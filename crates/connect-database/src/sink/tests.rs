use milena_connect_api::support::properties;
use milena_connect_api::{Data, Record, Value};

use super::parameter::Parameter;
use super::sql::Dialect;
use super::*;
use crate::capture::mapping::{Mapping, Unit};
use crate::capture::output::Change;
use crate::capture::tests::{orders, records, row, table};
use crate::endpoint::TlsMode;

fn config(options: &[(&str, &str)]) -> Config {
    let usual = [("insert.mode", "upsert"), ("primary.key.mode", "record_key"), ("delete.enabled", "true"), ("connection.username", "u")];
    Config::new(properties(&[&usual, options].concat()), OPTIONS)
}

fn plan(dialect: Dialect, options: &[(&str, &str)], records: &[Record]) -> Vec<Planned> {
    let rules = Rules::new(dialect, config(options)).unwrap();
    records.iter().filter_map(|record| rules.operation(record).unwrap()).enumerate().collect()
}

fn statements(dialect: Dialect, options: &[(&str, &str)], records: &[Record]) -> Vec<String> {
    plan(dialect, options, records).iter().map(|(_, it)| dialect.statement(it.action, it, 1).unwrap()).collect()
}

#[test]
fn changes_become_statements_and_an_unchanged_toast_value_is_not_written() {
    let table = table("t", &[("id", Mapping::Int64, true), ("a", Mapping::String, false), ("b", Mapping::String, false)]);
    let row = |b: &str| vec![1i64.into(), "a".into(), b.into()];
    let changes = vec![
        Change::Insert(row("b")),
        Change::Update(None, row("__debezium_unavailable_value")),
        Change::Delete(row("")),
        Change::Truncate,
    ];
    let records = records(&table, changes);
    assert_eq!(
        statements(Dialect::Postgres, &[], &records),
        [
            r#"INSERT INTO "db_shop_t" ("a", "b", "id") VALUES ($1, $2, $3) ON CONFLICT ("id") DO UPDATE SET "a" = EXCLUDED."a", "b" = EXCLUDED."b""#,
            r#"UPDATE "db_shop_t" SET "a" = $1 WHERE "id" = $2"#,
            r#"DELETE FROM "db_shop_t" WHERE "id" = $1"#,
            r#"DELETE FROM "db_shop_t" WHERE "id" = $1"#,
        ]
    );
    let options = [("table.name.format", "${source.db}.x_${topic}"), ("truncate.enabled", "true"), ("field.exclude.list", "db.shop.t:b")];
    assert_eq!(
        statements(Dialect::MySql, &options, &records)[1..],
        [
            "INSERT INTO `shop`.`x_db_shop_t` (`a`, `id`) VALUES (?, ?) ON DUPLICATE KEY UPDATE `a` = VALUES(`a`)",
            "DELETE FROM `shop`.`x_db_shop_t` WHERE `id` = ?",
            "DELETE FROM `shop`.`x_db_shop_t`",
        ]
    );
}

#[test]
fn mysql_gets_bytes_and_decimal_keys_with_their_types() {
    let table = table("t", &[("a", Mapping::Bytes, true), ("b", Mapping::Decimal(2), true)]);
    let records = records(&table, vec![Change::Delete(vec![Value::Bytes(vec![0xff].into()), Mapping::Decimal(2).number("1").unwrap()])]);
    let expected = "DELETE FROM `db_shop_t` WHERE `a` = CAST(? AS BINARY) AND `b` = CAST(? AS DECIMAL(65, 2))";
    assert_eq!(statements(Dialect::MySql, &[], &records)[0], expected);
}

#[test]
fn names_stay_data() {
    let create = |dialect: Dialect, name: &str| {
        let records = records(&table("t", &[(name, Mapping::String, true)]), vec![Change::Insert(vec!["'; --".into()])]);
        dialect.create_table(&plan(dialect, &[], &records)[0].1)
    };
    assert_eq!(
        create(Dialect::Postgres, "a\"; --").unwrap(),
        r#"CREATE TABLE IF NOT EXISTS "db_shop_t" ("a""; --" text, PRIMARY KEY ("a""; --"))"#
    );
    assert!(create(Dialect::MySql, "a`; --").unwrap().contains("(`a``; --` VARCHAR(255), PRIMARY KEY (`a``; --`))"));
    for (dialect, name) in [(Dialect::Postgres, "x".repeat(64)), (Dialect::MySql, "x".repeat(65)), (Dialect::Postgres, "a\0".into())] {
        assert_eq!(create(dialect, &name).unwrap_err().kind(), ErrorKind::Data);
    }
}

#[test]
fn a_statement_has_no_key_twice_and_a_bounded_size() {
    let rows = |ids: &[i64], note: &str| {
        statement_rows(&plan(Dialect::Postgres, &[], &records(&orders(), ids.iter().map(|id| Change::Insert(row(*id, note))).collect())))
    };
    assert_eq!((rows(&(0..200).collect::<Vec<_>>(), ""), rows(&[1, 2, 3, 4, 5], ""), rows(&[1, 2, 3, 1], "")), (128, 4, 1));
    assert_eq!(rows(&[1, 2, 3, 4], &"x".repeat(MAX_STATEMENT_BYTES / 3)), 1);
}

#[test]
fn logical_types_become_literals() {
    let cases: [(Mapping, Value, &str, &str); 7] = [
        (Mapping::Date(Unit::Millis), (-719_163).into(), "0001-12-31 BC", "0000-12-31"),
        (Mapping::Time(Unit::Micros), (-90_000_000_001i64).into(), "-25:00:00.000001", "-25:00:00.000001"),
        (Mapping::Timestamp(Unit::Connect), Value::Timestamp(-1), "1969-12-31 23:59:59.999000", "1969-12-31 23:59:59.999000"),
        (Mapping::ZonedTimestamp(0), "2024-01-01T00:30:00+01:00".into(), "2023-12-31 23:30:00.000000", "2023-12-31 23:30:00.000000"),
        (Mapping::Bits(10), Value::Bytes(vec![1, 2].into()), "1000000001", "\\x0201"),
        (Mapping::VariableDecimal, Mapping::VariableDecimal.number("-1.50").unwrap(), "-1.50", "-1.50"),
        (Mapping::Array(Mapping::String.into()), Value::Array(vec!["a\"\\".into(), Value::Null]), r#"{"a\"\\",NULL}"#, r#"["a\"\\",null]"#),
    ];
    for (mapping, value, postgres, mysql) in cases {
        let text = |dialect| Parameter::new(dialect, &mapping.schema(), &value).unwrap().text().unwrap();
        assert_eq!([Dialect::Postgres, Dialect::MySql].map(text), [postgres, mysql]);
    }
}

#[test]
fn records_without_a_schema_or_a_key_are_refused() {
    let rules = Rules::new(Dialect::Postgres, config(&[])).unwrap();
    let error = |value| rules.operation(&Record::new("t", value)).unwrap_err().to_string();
    assert!(error(Data::schemaless(Value::Map(Vec::new()))).contains("schemas.enable=true"));
    assert!(error(Data::default()).contains("no key"));
    assert_eq!(Rules::problems(&config(&[("primary.key.mode", "none"), ("table.name.format", "${table}")])).len(), 3);
}

#[test]
fn urls_are_read_and_unknown_parameters_are_refused_without_quoting_them() {
    let parse = |url| url::parse(&config(&[("connection.url", url)]));
    let (dialect, endpoint) = parse("jdbc:mariadb://[::1]/a%20b+c?password=p%26q&sslMode=VERIFY_CA&serverSslCert=/ca.pem").unwrap();
    assert_eq!((dialect, &*endpoint.host, endpoint.port, endpoint.tls), (Dialect::MySql, "::1", 3306, TlsMode::VerifyCa));
    assert_eq!((endpoint.database.unwrap(), endpoint.password), ("a b+c".into(), "p&q".into()));
    let invalid = ["postgresql://h/d", "jdbc:oracle://h/d", "jdbc:mysql://h:99999/d", "jdbc:mysql://u:hunter2@h/d", "jdbc:mysql://h"];
    for url in invalid.into_iter().chain(["jdbc:postgresql://h/d?password=a&hunter2", "jdbc:postgresql://h/d?sslmode=verify-full"]) {
        assert!(!parse(url).err().expect(url).to_string().contains("hunter2"));
    }
}
