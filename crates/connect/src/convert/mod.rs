//! The built-in converters.

mod header;
mod json;
mod json_schema;
mod primitive;

use milena_connect_api::support::json_value;

use crate::{Plugins, Type};

pub(crate) fn register(plugins: &mut Plugins) {
    use self::primitive::{ByteArrayConverter, FixedWidthConverter, StringConverter};
    const PACKAGE: &str = "org.apache.kafka.connect";
    plugins.add_converter(&format!("{PACKAGE}.json.JsonConverter"), json::OPTIONS, json::JsonConverter::new);
    plugins.add_converter(&format!("{PACKAGE}.storage.StringConverter"), StringConverter::OPTIONS, StringConverter::new);
    plugins.add_converter(&format!("{PACKAGE}.storage.SimpleHeaderConverter"), &[], |_| Ok(header::SimpleHeaderConverter));
    plugins.add_converter(&format!("{PACKAGE}.converters.ByteArrayConverter"), &[], |_| Ok(ByteArrayConverter::new()));
    #[cfg(feature = "schemas")]
    for (class, format) in {
        use milena_connect_schema::Format::{Avro, Json, Protobuf};
        [("avro.AvroConverter", Avro), ("protobuf.ProtobufConverter", Protobuf), ("json.JsonSchemaConverter", Json)]
    } {
        let build = move |config: &crate::Config| milena_connect_schema::RegistryConverter::new(format, config);
        plugins.add_converter(&format!("io.confluent.connect.{class}"), milena_connect_schema::OPTIONS, build);
    }
    let fixed = [
        ("Boolean", Type::Boolean),
        ("Short", Type::Int16),
        ("Integer", Type::Int32),
        ("Long", Type::Int64),
        ("Float", Type::Float32),
        ("Double", Type::Float64),
    ];
    for (name, kind) in fixed {
        plugins.add_converter(&format!("{PACKAGE}.converters.{name}Converter"), &[], move |_| Ok(FixedWidthConverter::new(kind.clone())));
    }
}

#[cfg(test)]
mod tests;
