//! JSON Schema. The `jsonschema` crate checks schemas and data; `compat` compares two schemas.
//!
//! A schema is draft 7 unless `$schema` names another. `format` is an annotation, and is not validated.

mod compat;
mod keywords;
mod lenient;
mod patterns;
mod refs;
mod unique;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use jsonschema::{Draft, PatternOptions, Retrieve, Uri, Validator};
use serde_json::Value;

use self::patterns::{Pattern, Unusable};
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
/// Checking a new schema compiles its patterns only if they need less memory than this.
const MAX_CHECKED_PATTERN_BYTES: usize = 4 << 20;
/// With more patterns than this, each gets a small cache instead of the default of 2 MiB.
const FEW_PATTERNS: usize = 8;
const SMALL_CACHE_BYTES: usize = 32 << 10;
/// How often one match may backtrack in a process with other duties. Elsewhere, the library's default of a million applies.
pub(crate) const BOUNDED_BACKTRACKS: usize = 10_000;

pub(crate) struct JsonSchema {
    documents: Arc<Documents>,
    patterns: OnceLock<Arc<Patterns>>,
    expansion: OnceLock<Result<usize>>,
    validator: OnceLock<Result<Validator>>,
    bounded_validator: OnceLock<Result<Validator>>,
}

/// What a validator is built for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    Payloads,
    /// Payloads, with at most [`BOUNDED_BACKTRACKS`].
    BoundedPayloads,
    /// Checking a schema whose patterns are too costly to compile.
    WithoutPatterns,
}

/// The schema itself, and then its references.
struct Documents(Vec<Document>);

struct Document {
    name: String,
    json: Json,
    draft: Draft,
    targets: refs::Targets,
}

/// The distinct patterns of all documents.
#[derive(Default)]
struct Patterns {
    /// What the validator gets for each. An invalid pattern stays as it is, so that the validator reports it.
    rewritten: HashMap<String, String>,
    compiled_bytes: usize,
    /// How many of them backtrack.
    backtracking: usize,
}

/// The documents as the validator gets them.
struct References {
    documents: Arc<Documents>,
    patterns: Arc<Patterns>,
    /// Whether valid patterns are replaced by literals, which cost nothing.
    blanks_patterns: bool,
}

impl JsonSchema {
    pub(crate) fn parse(origin: Origin, text: &str, references: &[Source<'_>]) -> Result<Self> {
        let mut documents = vec![Document::parse("", text)?];
        for source in references {
            documents
                .push(Document::parse(source.name, source.text).map_err(|error| error.context(format_args!("reference {}", source.name)))?);
        }
        let documents = Arc::new(Documents(documents));
        let schema = Self {
            documents,
            patterns: OnceLock::new(),
            expansion: OnceLock::new(),
            validator: OnceLock::new(),
            bounded_validator: OnceLock::new(),
        };
        if origin == Origin::New {
            schema.build(if schema.pattern_bytes() > MAX_CHECKED_PATTERN_BYTES { Usage::WithoutPatterns } else { Usage::Payloads })?;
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
        validate(self.validator()?, payload)
    }

    /// Also fails if a match backtracks more than [`BOUNDED_BACKTRACKS`] times.
    pub(crate) fn validate_bounded(&self, payload: &[u8]) -> Result<()> {
        validate(self.bounded_validator.get_or_init(|| self.build(Usage::BoundedPayloads)).as_ref().map_err(Error::clone)?, payload)
    }

    /// How many distinct patterns need the backtracking engine.
    pub(crate) fn backtracking_patterns(&self) -> usize {
        self.patterns().backtracking
    }

    /// The memory that compiling all patterns needs.
    pub(crate) fn pattern_bytes(&self) -> usize {
        self.patterns().compiled_bytes
    }

    /// The most subschemas that apply to one value.
    pub(crate) fn expansion(&self) -> Result<usize> {
        self.expansion.get_or_init(|| refs::check_expansion(self.node())).clone()
    }

    fn patterns(&self) -> &Arc<Patterns> {
        self.patterns.get_or_init(|| Arc::new(Patterns::of(&self.documents)))
    }

    fn validator(&self) -> Result<&Validator> {
        self.validator.get_or_init(|| self.build(Usage::Payloads)).as_ref().map_err(Error::clone)
    }

    fn build(&self, usage: Usage) -> Result<Validator> {
        self.expansion()?;
        let blanks_patterns = usage == Usage::WithoutPatterns;
        let references = References { documents: Arc::clone(&self.documents), patterns: Arc::clone(self.patterns()), blanks_patterns };
        let mut options =
            jsonschema::options().with_draft(self.documents.0[0].draft).with_base_uri(BASE_URI).should_validate_formats(false);
        let mut matching = PatternOptions::fancy_regex();
        if references.patterns.rewritten.len() > FEW_PATTERNS {
            matching = matching.dfa_size_limit(SMALL_CACHE_BYTES);
        }
        if usage == Usage::BoundedPayloads {
            matching = matching.backtrack_limit(BOUNDED_BACKTRACKS);
        }
        options = options.with_pattern_options(matching);
        let root = references.value(0);
        options.with_retriever(references).build(&root).map_err(|error| match error.instance_path().to_string() {
            path if path.is_empty() => Error::schema(error.to_string().replace(BASE_URI, "")),
            path => Error::schema(format_args!("at #{path}: {error}")),
        })
    }
}

fn validate(validator: &Validator, payload: &[u8]) -> Result<()> {
    let UniqueMembers(value) = serde_json::from_slice(payload).map_err(|error| Error::data(format_args!("invalid JSON: {error}")))?;
    validator.validate(&value).map_err(|error| {
        // The message may reach a broker's log, which must not hold the record's data.
        let (path, problem) = (error.instance_path().to_string(), Error::data(error.masked()));
        path.rsplit('/').filter(|part| !part.is_empty()).fold(problem, Error::within)
    })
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
        let decoded = percent_encoding::percent_decode_str(uri.as_str()).decode_utf8_lossy();
        let index = self.documents.find(uri.as_str()).or_else(|| self.documents.find(&decoded));
        Ok(self.value(index.ok_or("no reference has this name, and URLs are never fetched")?))
    }
}

impl References {
    fn value(&self, index: usize) -> Value {
        let (mut value, mut count) = (self.documents.0[index].to_value(), 0);
        lenient::rewrite(&mut value, &mut |text| {
            count += 1;
            match self.patterns.rewritten.get(text) {
                Some(_) if self.blanks_patterns => format!("^{count}$"),
                Some(rewritten) => rewritten.clone(),
                None => text.to_owned(),
            }
        });
        value
    }
}

impl Patterns {
    fn of(documents: &Documents) -> Self {
        let mut patterns = Self::default();
        for document in &documents.0 {
            lenient::rewrite(&mut document.to_value(), &mut |text| {
                patterns.add(text);
                text.to_owned()
            });
        }
        patterns
    }

    fn add(&mut self, text: &str) {
        if self.rewritten.contains_key(text) {
            return;
        }
        // Beyond the limit, the validator is not built in a broker, and reading more patterns would only take time.
        match if self.compiled_bytes > patterns::MAX_BYTES { Err(Unusable::TooCostly) } else { Pattern::parse(text) } {
            Ok(pattern) => {
                self.compiled_bytes += pattern.compiled_bytes();
                self.backtracking += usize::from(pattern.backtracks);
                self.rewritten.insert(text.to_owned(), pattern.ecma.into_owned());
            }
            Err(Unusable::Invalid) => {}
            Err(Unusable::TooCostly) => {
                self.compiled_bytes += patterns::MAX_BYTES;
                self.rewritten.insert(text.to_owned(), text.to_owned());
            }
        }
    }
}
