//! JSON Schema. The `jsonschema` crate checks schemas and data; `compat` compares two schemas.
//!
//! A schema is draft 7 unless `$schema` names another. `format` is an annotation, and is not validated.

mod compat;
mod keywords;
mod refs;
mod unique;

use std::sync::{Arc, OnceLock};

use jsonschema::{Draft, Retrieve, Uri, Validator};
use serde_json::Value;

pub use self::refs::Node;
use self::unique::UniqueMembers;
use crate::json::{Json, java_decimal};
use crate::schema::Origin;
use crate::{Error, Result, Source};

/// The base of relative `$ref`s. Nothing is ever fetched from it.
const BASE_URI: &str = "schema://registry/";
const DRAFTS: [(&str, Draft, &str); 5] = [
    ("draft-04", Draft::Draft4, "http://json-schema.org/draft-04/schema#"),
    ("draft-06", Draft::Draft6, "http://json-schema.org/draft-06/schema#"),
    ("2019-09", Draft::Draft201909, "https://json-schema.org/draft/2019-09/schema"),
    ("2020-12", Draft::Draft202012, "https://json-schema.org/draft/2020-12/schema"),
    ("", Draft::Draft7, "http://json-schema.org/draft-07/schema#"),
];

pub(crate) struct JsonSchema {
    documents: Arc<Documents>,
    validator: OnceLock<Result<Validator>>,
}

/// The schema itself, and then its references.
struct Documents(Vec<Document>);

struct Document {
    name: String,
    json: Json,
    draft: Draft,
    targets: refs::Targets,
}

struct References(Arc<Documents>);

impl JsonSchema {
    pub(crate) fn parse(origin: Origin, text: &str, references: &[Source<'_>]) -> Result<Self> {
        let mut documents = vec![Document::parse("", text)?];
        for source in references {
            documents
                .push(Document::parse(source.name, source.text).map_err(|error| error.context(format_args!("reference {}", source.name)))?);
        }
        let schema = Self { documents: Arc::new(Documents(documents)), validator: OnceLock::new() };
        if origin == Origin::New {
            schema.validator()?;
        }
        Ok(schema)
    }

    pub(crate) fn root(&self) -> &Json {
        &self.documents.0[0].json
    }

    pub(crate) fn text(&self) -> String {
        self.root().to_string()
    }

    pub(crate) fn normalized_text(&self) -> String {
        self.root().clone().sorted().to_string()
    }

    pub(crate) fn validate(&self, payload: &[u8]) -> Result<()> {
        let UniqueMembers(value) = serde_json::from_slice(payload).map_err(|error| Error::data(format_args!("invalid JSON: {error}")))?;
        self.validator()?.validate(&value).map_err(|error| {
            // The message may reach a broker's log, which must not hold the record's data.
            let (path, problem) = (error.instance_path().to_string(), Error::data(error.masked()));
            path.rsplit('/').filter(|part| !part.is_empty()).fold(problem, Error::within)
        })
    }

    fn validator(&self) -> Result<&Validator> {
        let build = || {
            refs::check_expansion(self.node())?;
            let options =
                jsonschema::options().with_draft(self.documents.0[0].draft).with_base_uri(BASE_URI).should_validate_formats(false);
            let built = options.with_retriever(References(Arc::clone(&self.documents))).build(&self.documents.0[0].to_value());
            built.map_err(|error| match error.instance_path().to_string() {
                path if path.is_empty() => Error::schema(error.to_string().replace(BASE_URI, "")),
                path => Error::schema(format_args!("at #{path}: {error}")),
            })
        };
        self.validator.get_or_init(build).as_ref().map_err(Error::clone)
    }
}

impl Document {
    fn parse(name: &str, text: &str) -> Result<Self> {
        let json = Json::parse_schema(text)?.with_fractions(java_decimal);
        if !matches!(json, Json::Object(_) | Json::Boolean(_)) {
            return Err(Error::schema(format_args!("a JSON Schema is an object or a boolean, not a {}", json.type_name())));
        }
        let declared = json.get("$schema").and_then(Json::as_str).unwrap_or_default();
        let draft = DRAFTS.iter().find(|(part, ..)| declared.contains(part)).map_or(Draft::Draft7, |(_, draft, _)| *draft);
        Ok(Self { name: name.to_owned(), targets: refs::Targets::of(&json), json, draft })
    }

    /// With the exact URL of its draft, because the library would try to fetch any other.
    fn to_value(&self) -> Value {
        let mut value = self.json.to_value();
        if let (Value::Object(members), Some((.., url))) = (&mut value, DRAFTS.iter().find(|(_, draft, _)| *draft == self.draft)) {
            members.insert("$schema".to_owned(), (*url).into());
        }
        value
    }
}

impl Retrieve for References {
    fn retrieve(&self, uri: &Uri<String>) -> Result<Value, Box<dyn std::error::Error + Send + Sync>> {
        let index = self.0.find(uri.as_str()).ok_or("no reference has this name, and URLs are never fetched")?;
        Ok(self.0.0[index].to_value())
    }
}
