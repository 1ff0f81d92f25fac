//! The data model between connectors, transforms and converters: values with optional schemas, and records.
//!
//! Serialization is not here; see `convert`.

mod decimal;
mod record;
mod schema;
mod value;

pub use self::decimal::Decimal;
pub use self::record::{Header, Record};
pub use self::schema::{Field, Schema, Type};
pub use self::value::Scalar;
pub use self::value::{Data, Struct, Value};
