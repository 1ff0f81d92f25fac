//! Schemas, including Kafka's logical types.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Value;

/// The physical type of a [`Schema`].
#[derive(Debug, Clone, PartialEq)]
pub enum Type {
    Boolean,
    Int8,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    String,
    Bytes,
    Array(Schema),
    /// The schemas of the keys and of the values.
    Map(Schema, Schema),
    Struct(Vec<Field>),
}

/// A member of a struct.
#[derive(Debug, Clone, PartialEq)]
pub struct Field {
    pub name: String,
    pub schema: Schema,
}

/// Describes a [`Value`]. Cloning does not allocate, and converters cache their work for clones, so build each schema once.
///
/// A logical type is a physical type with a name. Four have their own `Value` variants: [`decimal`](Self::decimal),
/// [`date`](Self::date), [`time`](Self::time) and [`timestamp`](Self::timestamp). Any other name, such as
/// `io.debezium.time.MicroTimestamp`, is carried along with the physical value.
///
/// ```
/// use milena_connect_api::{Schema, Type};
///
/// let order = Schema::structure([("id", Schema::new(Type::Int64)), ("total", Schema::decimal(2).optional())]).with_name("shop.Order");
/// assert!(order.fields()[1].schema.is_optional());
/// ```
#[derive(Debug, Clone)]
pub struct Schema(Arc<Definition>);

#[derive(Debug, Clone, PartialEq)]
struct Definition {
    kind: Type,
    optional: bool,
    default: Option<Value>,
    name: Option<String>,
    version: Option<i32>,
    doc: Option<String>,
    parameters: BTreeMap<String, String>,
}

impl Type {
    /// The name of the type in messages and options.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Boolean => "boolean",
            Self::Int8 => "int8",
            Self::Int16 => "int16",
            Self::Int32 => "int32",
            Self::Int64 => "int64",
            Self::Float32 => "float32",
            Self::Float64 => "float64",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Array(_) => "array",
            Self::Map(..) => "map",
            Self::Struct(_) => "struct",
        }
    }

    #[doc(hidden)]
    pub fn primitive(name: &str) -> Option<Self> {
        let all =
            [Self::Boolean, Self::Int8, Self::Int16, Self::Int32, Self::Int64, Self::Float32, Self::Float64, Self::String, Self::Bytes];
        all.into_iter().find(|kind| kind.name() == name)
    }
}

impl Schema {
    pub const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
    pub const DATE: &str = "org.apache.kafka.connect.data.Date";
    pub const TIME: &str = "org.apache.kafka.connect.data.Time";
    pub const TIMESTAMP: &str = "org.apache.kafka.connect.data.Timestamp";

    /// A required value without a name.
    pub fn new(kind: Type) -> Self {
        Self(Arc::new(Definition {
            kind,
            optional: false,
            default: None,
            name: None,
            version: None,
            doc: None,
            parameters: BTreeMap::new(),
        }))
    }

    pub fn structure(fields: impl IntoIterator<Item = (impl Into<String>, Schema)>) -> Self {
        Self::new(Type::Struct(fields.into_iter().map(|(name, schema)| Field { name: name.into(), schema }).collect()))
    }

    /// For [`Value::Decimal`] with `scale` digits after the point.
    pub fn decimal(scale: i32) -> Self {
        Self::new(Type::Bytes).with_name(Self::DECIMAL).with_version(1).with_parameter("scale", scale.to_string())
    }

    /// For [`Value::Date`].
    pub fn date() -> Self {
        Self::new(Type::Int32).with_name(Self::DATE).with_version(1)
    }

    /// For [`Value::Time`].
    pub fn time() -> Self {
        Self::new(Type::Int32).with_name(Self::TIME).with_version(1)
    }

    /// For [`Value::Timestamp`].
    pub fn timestamp() -> Self {
        Self::new(Type::Int64).with_name(Self::TIMESTAMP).with_version(1)
    }

    /// Allows [`Value::Null`].
    #[must_use]
    pub fn optional(self) -> Self {
        self.optional_if(true)
    }

    #[must_use]
    pub fn with_default(self, value: Value) -> Self {
        self.edit(|definition| definition.default = Some(value).filter(|value| *value != Value::Null))
    }

    #[must_use]
    pub fn with_name(self, name: impl Into<String>) -> Self {
        self.edit(|definition| definition.name = Some(name.into()))
    }

    #[must_use]
    pub fn with_version(self, version: i32) -> Self {
        self.edit(|definition| definition.version = Some(version))
    }

    #[must_use]
    pub fn with_doc(self, doc: impl Into<String>) -> Self {
        self.edit(|definition| definition.doc = Some(doc.into()))
    }

    #[must_use]
    pub fn with_parameter(self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.edit(|definition| drop(definition.parameters.insert(name.into(), value.into())))
    }

    pub fn kind(&self) -> &Type {
        &self.0.kind
    }

    pub fn is_optional(&self) -> bool {
        self.0.optional
    }

    pub fn default_value(&self) -> Option<&Value> {
        self.0.default.as_ref()
    }

    pub fn name(&self) -> Option<&str> {
        self.0.name.as_deref()
    }

    pub fn version(&self) -> Option<i32> {
        self.0.version
    }

    pub fn doc(&self) -> Option<&str> {
        self.0.doc.as_deref()
    }

    pub fn parameters(&self) -> &BTreeMap<String, String> {
        &self.0.parameters
    }

    /// The members of a struct; empty for other types.
    pub fn fields(&self) -> &[Field] {
        match self.kind() {
            Type::Struct(fields) => fields,
            _ => &[],
        }
    }

    /// The scale, if this is a decimal's schema.
    pub fn scale(&self) -> Option<i32> {
        self.parameters().get("scale").filter(|_| self.name() == Some(Self::DECIMAL))?.parse().ok()
    }

    /// Keeps the schema optional if it is.
    #[doc(hidden)]
    pub fn optional_if(self, optional: bool) -> Self {
        if optional && !self.is_optional() { self.edit(|definition| definition.optional = true) } else { self }
    }

    /// A struct with this schema's name, version and parameters, but other fields. The default no longer fits and is dropped.
    #[doc(hidden)]
    pub fn with_fields(&self, fields: Vec<Field>) -> Self {
        let Definition { optional, name, version, doc, parameters, .. } = &*self.0;
        let (name, doc, parameters) = (name.clone(), doc.clone(), parameters.clone());
        Self(Arc::new(Definition {
            kind: Type::Struct(fields),
            optional: *optional,
            default: None,
            name,
            version: *version,
            doc,
            parameters,
        }))
    }

    fn edit(mut self, change: impl FnOnce(&mut Definition)) -> Self {
        change(Arc::make_mut(&mut self.0));
        self
    }
}

impl PartialEq for Schema {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}
