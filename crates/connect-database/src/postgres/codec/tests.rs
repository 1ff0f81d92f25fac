//! Tests of the values that PostgreSQL's types yield.

use super::*;
use crate::capture::offset::Format;
use crate::capture::tests::mutate;

const CASES: &[(&str, i32, &str, &str)] = &[
    ("bool", -1, "t", "true"),
    ("int8", -1, "-9223372036854775808", "-9223372036854775808"),
    ("float8", -1, "-Infinity", "-inf"),
    ("numeric", (10 << 16) + 2 + 4, "-12.50", "-12.50"),
    ("numeric", (5 << 16) + 0x7fe + 4, "1200", "12E+2"),
    ("numeric", -1, "1.56", "Struct{scale=2,value=AJw=}"),
    ("money", -1, "-$1,234.50", "-1234.50"),
    ("bytea", -1, "\\x00ff", "AP8="),
    ("bit", 10, "1000000001", "AQI="),
    ("date", -1, "1969-12-31", "-1"),
    ("date", -1, "0001-12-31 BC", "-719163"),
    ("date", -1, "infinity", "2147483647"),
    ("time", -1, "24:00:00", "86400000000"),
    ("time", 3, "00:00:01.5", "1500"),
    ("timetz", -1, "12:00:00-02", "12:00:00-02:00"),
    ("timestamp", -1, "1969-12-31 23:59:59.999999", "-1"),
    ("timestamp", 0, "1970-01-02 00:00:00", "86400000"),
    ("timestamptz", -1, "2024-02-29 12:00:00.25+00", "2024-02-29T12:00:00.250000Z"),
    ("interval", -1, "P1M-1DT1M-0.5S", "2543459500000"),
    ("inet", -1, "10.0.0.0/8", "10.0.0.0/8"),
    ("varbit", -1, "00101", "BQ=="),
    ("timestamp", -1, "infinity", "9223372036854775807"),
    ("timestamptz", 0, "2024-02-29 12:00:00+00", "2024-02-29T12:00:00Z"),
];

fn types() -> Types {
    Types {
        modes: Modes::new(&milena_connect_api::Config::default(), Format::Debezium),
        hstore: Shape::HstoreJson,
        money_scale: 2,
        currency_scale: 2,
        keeps_decimal_scales: false,
    }
}

#[test]
fn money_has_the_decimals_of_the_servers_currency() {
    let parse = |money_scale, currency_scale, text| {
        let codec = Codec::of_type("money", -1, Types { money_scale, currency_scale, ..types() });
        codec.parse(text).map(|value| value.to_string()).ok()
    };
    assert_eq!(
        [parse(0, 0, "$10.00"), parse(2, 0, "-$10.00"), parse(0, 2, "$10.50")],
        [Some("1000".into()), Some("-1000.00".into()), None]
    );
}

#[test]
fn extensions_are_parsed() {
    let parse = |name, text| Codec::of_extension(name, types()).parse(text).unwrap().to_string();
    assert_eq!(parse("vector", "[1,-2.5]"), "[1.0, -2.5]");
    assert!(parse("geometry", "0101000020E6100000000000000000F03F0000000000000040").ends_with("srid=4326}"));
    assert_eq!(parse("hstore", r#""a"=>"1", "b"=>NULL"#), r#"{"a":"1","b":null}"#);
}

#[test]
fn each_type_yields_a_value_of_its_schema() {
    for (name, modifier, text, expected) in CASES {
        let codec = Codec::of_type(name, *modifier, types());
        let value = codec.parse(text).unwrap();
        value.check(&codec.mapping.schema()).unwrap();
        assert_eq!(value.to_string(), *expected, "{name} {text}");
    }
}

#[test]
fn arrays_keep_quotes_and_nulls_apart() {
    let parse = |text| Codec::from(Mapping::String).into_array(types()).parse(text);
    let expected = vec!["a".into(), "b,\"}\\".into(), Value::Null, "NULL".into(), "".into()];
    assert_eq!(parse(r#"[0:4]={a,"b,\"}\\",NULL,"NULL",""}"#), Ok(Value::Array(expected)));
    assert_eq!(parse("{}"), Ok(Value::Array(Vec::new())));
    assert!(parse("{{a},{b}}").is_err());
}

#[test]
fn a_value_without_a_representation_is_an_error() {
    let error = Codec::of_type("numeric", -1, types()).parse("NaN").unwrap_err();
    assert!(error.to_string().contains("decimal.handling.mode"), "{error}");
}

#[test]
fn corrupt_text_yields_an_error_or_a_value_of_the_schema() {
    let mut random = fastrand::Rng::with_seed(1);
    for (name, modifier, text, _) in CASES.iter().cycle().take(10_000) {
        let types = types();
        let scalar = Codec::of_type(name, *modifier, types);
        for (codec, text) in [(scalar.clone().into_array(types), format!("{{\"{text}\",NULL}}")), (scalar, (*text).to_owned())] {
            if let Ok(value) = codec.parse(&milena_connect_api::support::lossy_text(&mutate(&mut random, text.as_bytes()))) {
                value.check(&codec.mapping.schema()).unwrap();
            }
        }
    }
}
