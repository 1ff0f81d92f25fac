//! Parses an Avro schema by the rules of Avro's Java library.
//!
//! As since Avro 1.12, a type may be used before its definition, and defined twice alike. It is parsed where it is first used.

use std::collections::{HashMap, HashSet};

use super::{Avro, Field, Id, Kind, Name, Node};
use crate::json::{Json, java_double};
use crate::schema::Origin;
use crate::{Error, MAX_DEPTH, Result, Source};

const RESERVED: [&str; 10] = ["doc", "fields", "items", "name", "namespace", "size", "symbols", "values", "type", "aliases"];
const FIELD_RESERVED: [&str; 6] = ["default", "doc", "name", "order", "type", "aliases"];
/// Every type repeats its namespace in memory, so a long one would multiply.
const MAX_NAME_BYTES: usize = 1024;

/// Parses one document.
struct Parser<'a> {
    nodes: &'a mut Vec<Node>,
    names: &'a mut HashMap<String, Id>,
    /// The first definition of each name in the document.
    definitions: HashMap<String, &'a Json>,
    depth: usize,
    /// The first node of the document being parsed. It may redefine the names of earlier documents.
    first_own: Id,
    origin: Origin,
}

impl Avro {
    pub(crate) fn parse(origin: Origin, text: &str, references: &[Source<'_>]) -> Result<Self> {
        let (mut avro, mut names) = (Self { nodes: Vec::new(), root: 0, first_own: 0 }, HashMap::new());
        for source in references {
            let added = avro.add_document(Origin::Stored, source.text, &mut names);
            added.map_err(|error| error.context(format_args!("reference {}", source.name)))?;
        }
        avro.add_document(origin, text, &mut names)?;
        if origin == Origin::New {
            avro.check_defaults()?;
        }
        Ok(avro)
    }

    /// Makes the document the root.
    fn add_document(&mut self, origin: Origin, text: &str, names: &mut HashMap<String, Id>) -> Result<()> {
        let (json, mut definitions) = (Json::parse_schema(text)?.with_fractions(java_double), HashMap::new());
        collect_definitions(&json, "", &mut definitions);
        self.first_own = self.nodes.len();
        let mut parser = Parser { nodes: &mut self.nodes, names, definitions, depth: 0, first_own: self.first_own, origin };
        self.root = parser.schema(&json, "")?;
        Ok(())
    }
}

/// Parsing reports whatever is malformed.
fn collect_definitions<'a>(json: &'a Json, namespace: &str, definitions: &mut HashMap<String, &'a Json>) {
    let full = defined_name(json, namespace);
    if full.as_ref().is_some_and(|full| full.len() > MAX_NAME_BYTES) {
        return;
    }
    definitions.extend(full.iter().filter(|full| !definitions.contains_key(*full)).map(|full| (full.clone(), json)).next());
    let fields = json.get("fields").and_then(Json::as_array).unwrap_or_default().iter().filter_map(|field| field.get("type"));
    for inner in json.as_array().unwrap_or_default().iter().chain(json.get("items")).chain(json.get("values")).chain(fields) {
        collect_definitions(inner, full.as_deref().map_or(namespace, |full| super::split_name(full).0), definitions);
    }
}

fn defined_name(json: &Json, namespace: &str) -> Option<String> {
    let name = json.get("name")?.as_str()?;
    let is_named = ["record", "error", "enum", "fixed"].contains(&json.get("type")?.as_str()?);
    is_named.then(|| full_name(name, json.get("namespace").and_then(Json::as_str).unwrap_or(namespace)))
}

impl Parser<'_> {
    fn schema(&mut self, json: &Json, namespace: &str) -> Result<Id> {
        if self.depth > MAX_DEPTH {
            return Err(Error::schema(format_args!("the types are nested more than {MAX_DEPTH} levels deep")));
        }
        self.depth += 1;
        let id = self.any(json, namespace);
        self.depth -= 1;
        id
    }

    fn any(&mut self, json: &Json, namespace: &str) -> Result<Id> {
        match json {
            Json::String(name) => match Kind::primitive(name) {
                Some(kind) => Ok(self.add(kind, Json::Object(Vec::new()))),
                None => self.find(name, namespace),
            },
            Json::Array(branches) => self.union(branches, namespace),
            Json::Object(_) => self.object(json, namespace),
            _ => Err(Error::schema(format_args!("a schema is a type name, an object or an array, not a {}", json.type_name()))),
        }
    }

    fn add(&mut self, kind: Kind, properties: Json) -> Id {
        self.nodes.push(Node { kind, properties });
        self.nodes.len() - 1
    }

    fn find(&mut self, name: &str, namespace: &str) -> Result<Id> {
        let candidates = [full_name(name, namespace), name.to_owned()];
        if let Some(id) = candidates.iter().find_map(|name| self.names.get(name)) {
            return Ok(*id);
        }
        match candidates.iter().find_map(|full| Some((full, *self.definitions.get(full)?))) {
            Some((full, definition)) => self.object(definition, super::split_name(full).0),
            None => Err(Error::schema(format_args!("unknown type {name:?}; define it, or add a reference"))),
        }
    }

    fn union(&mut self, branches: &[Json], namespace: &str) -> Result<Id> {
        let branches = branches.iter().map(|branch| self.schema(branch, namespace)).collect::<Result<Vec<_>>>()?;
        let mut seen = HashSet::new();
        for kind in branches.iter().map(|branch| &self.nodes[*branch].kind) {
            if matches!(kind, Kind::Union(_)) {
                return Err(Error::schema("a union cannot directly contain a union"));
            }
            if !seen.insert(kind.branch_name()) {
                return Err(Error::schema(format_args!("a union contains {} twice", kind.branch_name())));
            }
        }
        Ok(self.add(Kind::Union(branches), Json::Object(Vec::new())))
    }

    fn object(&mut self, json: &Json, namespace: &str) -> Result<Id> {
        let type_name = text(json, "type")?;
        let full = defined_name(json, namespace).filter(|full| self.definitions.get(full) == Some(&json));
        if let Some(id) = full.and_then(|full| self.names.get(&full)).filter(|id| **id >= self.first_own) {
            return Ok(*id);
        }
        let properties = others(json, |name| RESERVED.contains(&name) || (type_name == "enum" && name == "default"));
        let kind = match type_name {
            "record" | "error" => return self.record(json, namespace, properties),
            "array" => Kind::Array(self.schema(member(json, "items")?, namespace)?),
            "map" => Kind::Map(self.schema(member(json, "values")?, namespace)?),
            "enum" => self.enumeration(json, namespace)?,
            "fixed" => {
                let size = member(json, "size")?.as_number::<i32>().and_then(|size| usize::try_from(size).ok());
                Kind::Fixed {
                    name: self.define(json, namespace)?,
                    size: size.ok_or_else(|| Error::schema("\"size\" is not a valid size"))?,
                }
            }
            name => match Kind::primitive(name) {
                Some(kind) => kind,
                None => return self.find(name, namespace),
            },
        };
        Ok(self.add(kind, properties))
    }

    /// Registers the name of the node that is added next.
    fn define(&mut self, json: &Json, namespace: &str) -> Result<Name> {
        let full = full_name(text(json, "name")?, json.get("namespace").and_then(Json::as_str).unwrap_or(namespace));
        if full.len() > MAX_NAME_BYTES {
            return Err(Error::schema(format_args!("a full name is longer than {MAX_NAME_BYTES} bytes")));
        }
        full.split('.').try_for_each(|part| self.check_name(part, &full))?;
        if Kind::primitive(&full).is_some() {
            return Err(Error::schema(format_args!("{full} is a primitive type, and cannot be defined")));
        }
        if self.names.insert(full.clone(), self.nodes.len()).is_some_and(|earlier| earlier >= self.first_own) {
            return Err(Error::schema(format_args!("{full} is defined twice, in different ways")));
        }
        let aliases = distinct(strings(json, "aliases")?.iter().map(|alias| full_name(alias, super::split_name(&full).0)));
        Ok(Name { doc: doc(json), aliases, full })
    }

    fn check_name(&self, part: &str, whole: &str) -> Result<()> {
        let is_valid = part.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && part.chars().all(|character| character.is_alphanumeric() || character == '_');
        if is_valid || self.origin == Origin::Stored {
            return Ok(());
        }
        Err(Error::schema(format_args!("{whole:?} is not a valid name; use letters, digits and _, and do not start with a digit")))
    }

    fn enumeration(&mut self, json: &Json, namespace: &str) -> Result<Kind> {
        member(json, "symbols")?;
        let (name, symbols) = (self.define(json, namespace)?, strings(json, "symbols")?);
        let mut seen = HashSet::new();
        for symbol in &symbols {
            self.check_name(symbol, symbol)?;
            if !seen.insert(symbol) {
                return Err(Error::schema(format_args!("enum {} has the symbol {symbol} twice", name.full)));
            }
        }
        let default = json.get("default").and_then(Json::as_str).map(str::to_owned);
        if self.origin == Origin::New && default.as_ref().is_some_and(|default| !seen.contains(default)) {
            return Err(Error::schema(format_args!("the default of enum {} is not one of its symbols", name.full)));
        }
        Ok(Kind::Enum { name, symbols, default })
    }

    fn record(&mut self, json: &Json, namespace: &str, properties: Json) -> Result<Id> {
        let (name, is_error) = (self.define(json, namespace)?, text(json, "type")? == "error");
        let id = self.add(Kind::Record { name: name.clone(), fields: Vec::new(), is_error }, properties);
        let listed = member(json, "fields")?.as_array().ok_or_else(|| Error::schema("\"fields\" is not an array"))?;
        let (mut fields, mut seen) = (Vec::new(), HashSet::new());
        for field in listed {
            let field_name = text(field, "name")?;
            if !seen.insert(field_name) {
                return Err(Error::schema(format_args!("record {} has the field {field_name} twice", name.full)));
            }
            fields.push(self.field(field_name, field, name.namespace()).map_err(|error| error.within(field_name))?);
        }
        self.nodes[id].kind = Kind::Record { name, fields, is_error };
        Ok(id)
    }

    fn field(&mut self, name: &str, json: &Json, namespace: &str) -> Result<Field> {
        self.check_name(name, name)?;
        let order = json.get("order").map(|order| order.as_str().unwrap_or_default().to_lowercase());
        if order.as_deref().is_some_and(|order| !["ascending", "descending", "ignore"].contains(&order)) {
            return Err(Error::schema("\"order\" is not ascending, descending or ignore"));
        }
        Ok(Field {
            name: name.to_owned(),
            schema: self.schema(member(json, "type")?, namespace)?,
            doc: doc(json),
            default: json.get("default").cloned(),
            order: order.filter(|order| order != "ascending"),
            aliases: distinct(strings(json, "aliases")?.into_iter()),
            properties: others(json, |name| FIELD_RESERVED.contains(&name)),
        })
    }
}

fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        name.strip_prefix('.').unwrap_or(name).to_owned()
    } else {
        format!("{namespace}.{name}")
    }
}

fn member<'a>(json: &'a Json, name: &str) -> Result<&'a Json> {
    json.get(name).ok_or_else(|| Error::schema(format_args!("{name:?} is missing in {json}")))
}

fn text<'a>(json: &'a Json, name: &str) -> Result<&'a str> {
    member(json, name)?.as_str().ok_or_else(|| Error::schema(format_args!("{name:?} is not a string in {json}")))
}

fn doc(json: &Json) -> Option<String> {
    json.get("doc")?.as_str().map(str::to_owned)
}

/// Empty if the member is absent.
fn strings(json: &Json, name: &str) -> Result<Vec<String>> {
    let Some(list) = json.get(name) else { return Ok(Vec::new()) };
    let strings = list.as_array().and_then(|items| items.iter().map(|item| item.as_str().map(str::to_owned)).collect());
    strings.ok_or_else(|| Error::schema(format_args!("{name:?} is not an array of strings")))
}

fn distinct(names: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = HashSet::new();
    names.filter(|name| seen.insert(name.clone())).collect()
}

fn others(json: &Json, is_reserved: impl Fn(&str) -> bool) -> Json {
    Json::Object(json.members().iter().filter(|(name, _)| !is_reserved(name)).cloned().collect())
}
