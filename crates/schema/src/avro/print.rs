//! Prints an Avro schema as Avro's Java library does. This is not Parsing Canonical Form: docs, defaults and properties stay.

use std::collections::HashSet;

use super::{Avro, Field, Id, Kind, Name, split_name};
use crate::MAX_DEPTH;
use crate::json::{Json, java_double};

struct Printer<'a> {
    avro: &'a Avro,
    /// Named types before this node are printed by name only.
    first_defined: Id,
    normalizes: bool,
    sorts_properties: bool,
    omits_generator_options: bool,
    printed: HashSet<Id>,
}

#[derive(Clone, Copy, PartialEq)]
enum Form {
    Written,
    Comparable,
    Normalized,
}

impl Avro {
    pub(crate) fn text(&self) -> String {
        self.print(self.first_own, Form::Written).expect("a schema's own types are nested as in its text")
    }

    pub(crate) fn normalized_text(&self) -> String {
        self.print(self.first_own, Form::Normalized).expect("a schema's own types are nested as in its text")
    }

    pub(crate) fn inlined_text(&self) -> Option<String> {
        self.print(0, Form::Written)
    }

    pub(crate) fn comparable_text(&self) -> Option<String> {
        self.print(0, Form::Comparable)
    }

    fn print(&self, first_defined: Id, form: Form) -> Option<String> {
        let (normalizes, sorts_properties) = (form == Form::Normalized, form != Form::Written);
        let mut printer = Printer {
            avro: self,
            first_defined,
            normalizes,
            sorts_properties,
            omits_generator_options: form == Form::Comparable,
            printed: HashSet::new(),
        };
        printer.schema(self.root, "", 0).map(|json| json.to_string())
    }
}

impl Printer<'_> {
    /// `None` if it is nested too deeply.
    fn schema(&mut self, id: Id, namespace: &str, depth: usize) -> Option<Json> {
        let node = self.avro.node(id);
        if depth > MAX_DEPTH {
            return None;
        }
        let type_name = if matches!(node.kind, Kind::Record { is_error: true, .. }) { "error" } else { node.kind.type_name() };
        let mut json = Json::object([("type", type_name.into())]);
        if let Some(name) = node.kind.name() {
            if id < self.first_defined || !self.printed.insert(id) {
                return Some(relative(&name.full, namespace).into());
            }
            self.name(name, namespace, &mut json);
        }
        match &node.kind {
            Kind::Union(branches) => {
                return branches.iter().map(|branch| self.schema(*branch, namespace, depth + 1)).collect::<Option<_>>().map(Json::Array);
            }
            Kind::Array(items) => json.push("items", self.schema(*items, namespace, depth + 1)?),
            Kind::Map(values) => json.push("values", self.schema(*values, namespace, depth + 1)?),
            Kind::Record { name, fields, .. } => {
                let fields = fields.iter().map(|field| self.field(field, name.namespace(), depth + 1));
                json.push("fields", Json::Array(fields.collect::<Option<_>>()?));
            }
            Kind::Enum { symbols, default, .. } => {
                json.push("symbols", Json::Array(symbols.iter().map(|symbol| symbol.as_str().into()).collect()));
                default.iter().for_each(|default| json.push("default", default.as_str()));
            }
            Kind::Fixed { size, .. } => json.push("size", Json::Number(size.to_string())),
            _ if !node.properties.members().iter().any(|(name, _)| self.prints(name)) => return Some(type_name.into()),
            _ => {}
        }
        self.properties(&node.properties, &mut json);
        if let Some(name) = node.kind.name() {
            let alias = |alias: &String| match split_name(alias).0 {
                "" if !name.namespace().is_empty() => format!(".{alias}"),
                _ => relative(alias, name.namespace()).to_owned(),
            };
            self.aliases(name.aliases.iter().map(alias).collect(), &mut json);
        }
        Some(json)
    }

    fn name(&self, name: &Name, enclosing: &str, json: &mut Json) {
        json.push("name", name.simple());
        // Confluent's normalized form omits an empty namespace.
        if name.namespace() != enclosing && !(self.normalizes && name.namespace().is_empty()) {
            json.push("namespace", name.namespace());
        }
        name.doc.iter().for_each(|doc| json.push("doc", doc.as_str()));
    }

    fn field(&mut self, field: &Field, namespace: &str, depth: usize) -> Option<Json> {
        let mut json = Json::object([("name", field.name.as_str().into()), ("type", self.schema(field.schema, namespace, depth)?)]);
        field.doc.iter().for_each(|doc| json.push("doc", doc.as_str()));
        match (&field.default, &self.avro.node(field.schema).kind) {
            (None, _) => {}
            (Some(default), _) if !self.normalizes => json.push("default", default.clone()),
            (Some(Json::Number(text)), Kind::Float | Kind::Double) => {
                json.push("default", Json::Number(java_double(text).unwrap_or_else(|| text.clone())));
            }
            (Some(default), _) => json.push("default", default.clone().sorted()),
        }
        field.order.iter().for_each(|order| json.push("order", order.as_str()));
        self.aliases(field.aliases.clone(), &mut json);
        self.properties(&field.properties, &mut json);
        Some(json)
    }

    fn properties(&self, properties: &Json, json: &mut Json) {
        let properties = if self.sorts_properties { properties.clone().sorted() } else { properties.clone() };
        properties.members().iter().filter(|(name, _)| self.prints(name)).for_each(|(name, value)| json.push(name, value.clone()));
    }

    /// Java's code generator adds `avro.java.string` to the schema in each class.
    fn prints(&self, property: &str) -> bool {
        !self.omits_generator_options || property != "avro.java.string"
    }

    fn aliases(&self, mut aliases: Vec<String>, json: &mut Json) {
        if self.normalizes {
            aliases.sort();
        }
        if !aliases.is_empty() {
            json.push("aliases", Json::Array(aliases.into_iter().map(Json::String).collect()));
        }
    }
}

/// A simple name that is also a primitive type must stay qualified.
fn relative<'a>(full: &'a str, namespace: &str) -> &'a str {
    match split_name(full) {
        (own, simple) if own == namespace && Kind::primitive(simple).is_none() => simple,
        _ => full,
    }
}
