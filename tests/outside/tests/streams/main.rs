//! `milena-streams` without its default features.

mod application;
mod blocking;
mod topics;

use milena_streams::{Json, Record, StreamsBuilder, TestDriver};

/// serde_json's default parser changes about one in ten of these numbers.
#[test]
fn json_keeps_every_bit_of_a_float() {
    let builder = StreamsBuilder::new();
    builder.stream::<(), Json<f64>>("in").filter(|_, _| true).to("out");
    let mut driver = TestDriver::new(&builder.build().unwrap()).unwrap();
    let numbers: Vec<f64> = (1..=1000).map(|number| f64::from(number).sqrt() * 31.7).chain([907.303_832_202_868_9]).collect();
    driver.pipe_all("in", numbers.iter().map(|number| Record::new((), Json(*number), 0))).unwrap();
    let output = driver.read::<(), Json<f64>>("out").unwrap();
    assert_eq!(Vec::from_iter(output.iter().map(|record| record.value.0)), numbers);
}

#[test]
fn json_keeps_a_float_in_a_struct_and_refuses_an_infinity() {
    #[derive(Clone, serde::Serialize, serde::Deserialize)]
    struct Reading {
        v: f64,
    }
    let builder = StreamsBuilder::new();
    let readings = builder.stream::<String, Json<Reading>>("in").filter(|_, _| true);
    readings.to("out");
    readings.map_values(|reading| Json(Reading { v: 1.0 / reading.v })).to("inverses");
    let mut driver = TestDriver::new(&builder.build().unwrap()).unwrap();
    let record = |json: &str| Record::new("k".to_owned(), json.to_owned(), 0);
    driver.pipe("in", record(r#"{"v":907.3038322028689}"#)).unwrap();
    assert_eq!(driver.read::<String, String>("out").unwrap(), [record(r#"{"v":907.3038322028689}"#)]);
    let error = driver.pipe("in", record(r#"{"v":0}"#)).unwrap_err();
    assert!(error.to_string().contains("JSON has no number inf"), "{error}");
}

#[test]
fn a_count_survives_a_restart() {
    let builder = StreamsBuilder::new();
    builder.stream::<(), String>("words").group_by(|_, word| word.clone()).count("counts").to("counts");
    let mut driver = TestDriver::new(&builder.build().unwrap()).unwrap();
    for _ in 0..2 {
        driver.pipe("words", Record::new((), "be".to_owned(), 0)).unwrap();
        driver.restart().unwrap();
    }
    assert_eq!(driver.store("counts").unwrap().key_value::<String, i64>().unwrap().get(&"be".into()).unwrap(), Some(2));
}
