//! Parquet objects, read back with the library. `tests/connect/run objects_parquet` reads them with pyarrow.

use ::parquet::file::metadata::ColumnChunkMetaData;
use ::parquet::file::reader::{FileReader, SerializedFileReader};
use milena_connect_api::Decimal;

use super::*;

const FORMAT: &str = "format.class=io.confluent.connect.s3.format.parquet.ParquetFormat";

fn row(offset: i64, schema: &Schema, values: Vec<Value>) -> SinkRecord {
    let mut record = record(offset, TIME + offset % 3 * 3_600_000, Json::Null);
    record.record.value = Struct::new(schema.clone(), values).unwrap().into();
    record
}

fn rows(lake: &Lake) -> Vec<String> {
    let read = |name: String| SerializedFileReader::new(std::fs::File::open(lake.0.path().join(name)).unwrap()).unwrap();
    let texts = |file: SerializedFileReader<_>| Vec::from_iter(file.get_row_iter(None).unwrap().map(|row| row.unwrap().to_string()));
    lake.names().into_iter().map(read).flat_map(texts).collect()
}

#[tokio::test]
async fn nested_values_and_nulls_keep_their_shape() {
    let item =
        Schema::structure([("n", Schema::new(Type::Int16).optional()), ("tags", Schema::new(Type::Array(Schema::new(Type::String))))]);
    let schema = Schema::structure([
        ("items", Schema::new(Type::Array(item.clone().optional())).optional()),
        ("map", Schema::new(Type::Map(Schema::new(Type::String).optional(), Schema::decimal(2).optional()))),
        ("flag", Schema::new(Type::Boolean).with_default(true.into())),
    ]);
    let item = |n, tags: &[&str]| {
        Value::from(Struct::new(item.clone(), vec![n, Value::Array(tags.iter().map(|&it| it.into()).collect())]).unwrap())
    };
    let decimal = |bytes: &[u8]| Value::from(Decimal::from_bytes(bytes, 2).unwrap());
    let items = Value::Array(vec![item(Value::Int16(1), &["a", "b"]), Value::Null, item(Value::Null, &[])]);
    let records = [
        row(0, &schema, vec![items, Value::Map(vec![("x".into(), decimal(&[1, 0])), ("y".into(), Value::Null)]), false.into()]),
        row(1, &schema, vec![Value::Null, Value::Map(vec![]), Value::Null]),
        row(2, &schema, vec![Value::Null, Value::Map(vec![(Value::Null, Value::Null)]), Value::Null]),
        row(3, &schema, vec![Value::Null, Value::Map(vec![("large".into(), decimal(&[1; 20]))]), Value::Null]),
        record(4, TIME, json!({ "schemaless": 1 })),
        row(5, &schema, vec![Value::Array(vec![]), Value::Map(vec![]), true.into()]),
        row(6, &Schema::structure([("other", Schema::new(Type::Int64))]), vec![7_i64.into()]),
    ];
    for (codec, extension) in [("snappy", "snappy."), ("gzip", "gz."), ("zstd", "zstd."), ("none", "")] {
        let lake = Lake::new();
        let mut task = lake.task(&format!("{FORMAT} parquet.codec={codec}")).await;
        assert_eq!(deliver(&mut task, 0, &records, FlushReason::Closing).await, (7, vec![2, 3, 4]));
        assert_eq!(lake.names(), [0, 6].map(|offset| format!("topics/t/partition=3/t+3+000000000{offset}.{extension}parquet")));
        let expected = [
            r#"{items: [{n: 1, tags: ["a", "b"]}, null, {n: null, tags: []}], map: {"x" -> 2.56, "y" -> null}, flag: false}"#,
            "{items: null, map: {}, flag: true}",
            "{items: [], map: {}, flag: true}",
            "{other: 7}",
        ];
        assert_eq!(rows(&lake), expected);
    }
}

#[tokio::test]
async fn a_decimal_that_readers_cannot_open_is_a_bad_record() {
    let records = [(0, "77"), (1, "76")].map(|(offset, digits)| {
        let schema = Schema::structure([("n", Schema::decimal(2).with_parameter("connect.decimal.precision", digits))]);
        row(offset, &schema, vec![Decimal::from_bytes(&[1, 0], 2).unwrap().into()])
    });
    let lake = Lake::new();
    assert_eq!(deliver(&mut lake.task(FORMAT).await, 0, &records, FlushReason::Closing).await, (2, vec![0]));
    assert_eq!(rows(&lake), ["{n: 2.56}"]);
}

#[tokio::test]
async fn each_row_is_stored_once_however_the_tasks_rotate() {
    let (lake, schema) = (Lake::new(), Schema::structure([("n", Schema::new(Type::Int64)), ("x", Schema::new(Type::Float64))]));
    let records = Vec::from_iter((100..200).map(|number| row(number - 100, &schema, vec![number.into(), f64::NAN.into()])));
    repeats::crash_repeatedly(&lake, FORMAT, &records, 4).await;
    let mut stored = rows(&lake);
    stored.sort();
    assert_eq!(stored, Vec::from_iter((100..200).map(|number| format!("{{n: {number}, x: NaN}}"))));
}

/// The column chunks of one object with a row for each of `values`.
async fn chunks(field: Schema, values: Vec<Value>) -> Vec<ColumnChunkMetaData> {
    let lake = Lake::new();
    let schema = Schema::structure([("field", field)]);
    let records = Vec::from_iter((0..).zip(values).map(|(offset, value)| row(offset, &schema, vec![value])));
    let (_, rejected) = deliver(&mut lake.task(FORMAT).await, 0, &records, FlushReason::Closing).await;
    assert_eq!(rejected, [0; 0]);
    let [name] = &lake.names()[..] else { panic!("expected one object") };
    let file = SerializedFileReader::new(std::fs::File::open(lake.0.path().join(name)).unwrap()).unwrap();
    file.metadata().row_group(0).columns().to_vec()
}

#[tokio::test]
async fn the_bounds_of_decimals_are_true_for_every_pair_of_lengths_and_signs() {
    // The values on both sides of each change of length, in ascending order.
    let edges = [7, 15, 23, 63, 119].into_iter().flat_map(|bits| [(1_i128 << bits) - 1, 1 << bits, (1 << bits) + 1]);
    let mut numbers = Vec::from_iter(edges.flat_map(|edge| [edge, -edge]).chain([-1, 0, 1999, 12050, 39900, 45000]));
    numbers.sort();
    let mut texts = Vec::from_iter(numbers.iter().map(i128::to_string));
    texts.insert(0, format!("-{}", "9".repeat(76)));
    texts.push("9".repeat(76));
    let decimals = Vec::from_iter(texts.iter().map(|text| text.parse::<Decimal>().unwrap()));
    let pairs = Vec::from_iter(decimals.iter().enumerate().flat_map(|(index, low)| decimals[index..].iter().map(move |high| [low, high])));

    // Each pair has a column of its own, inside a list.
    let decimal = Schema::decimal(0).with_parameter("connect.decimal.precision", "76").optional();
    let names = Vec::from_iter((0..pairs.len()).map(|index| format!("c{index}")));
    let item = Schema::structure(names.iter().map(|name| (name.as_str(), decimal.clone())));
    let items = |values: Vec<Value>| Value::Array(vec![Struct::new(item.clone(), values).unwrap().into()]);
    let side = |side: usize| items(pairs.iter().map(|pair| pair[side].clone().into()).collect());
    for [first, last] in [[0, 1], [1, 0]] {
        let rows = vec![side(first), items(vec![Value::Null; pairs.len()]), side(last)];
        let chunks = chunks(Schema::new(Type::Array(item.clone())), rows).await;
        assert_eq!(chunks.len(), pairs.len());
        for (chunk, [low, high]) in chunks.iter().zip(&pairs) {
            let statistics = chunk.statistics().unwrap();
            assert_eq!(statistics.min_bytes_opt().unwrap(), low.to_bytes(), "{low} and {high}");
            assert_eq!(statistics.max_bytes_opt().unwrap(), high.to_bytes(), "{low} and {high}");
            assert_eq!(statistics.null_count_opt(), Some(1));
            assert_eq!(chunk.column_index_offset(), None, "the library's bounds of pages are wrong too");
        }
    }
}

#[tokio::test]
async fn a_column_with_nan_has_no_bounds() {
    for (other, has_bounds) in [(2.0, true), (f32::INFINITY, true), (f32::NAN, false)] {
        let floats = chunks(Schema::new(Type::Float32), vec![Value::Float32(1.0), Value::Float32(other)]).await;
        let doubles = chunks(Schema::new(Type::Float64), vec![Value::Float64(1.0), Value::Float64(other.into())]).await;
        for chunk in [&floats[0], &doubles[0]] {
            assert_eq!(chunk.statistics().unwrap().max_bytes_opt().is_some(), has_bounds, "{other}");
            assert_eq!(chunk.column_index_offset().is_some(), has_bounds, "{other}");
        }
    }
}
