//! The routes, what each one requires of the user, and the rule that it runs.

use milena_client::admin::AclOperation;
use milena_schema::Guid;
use serde_json::{Value, json};

use super::reply::Reply;
use crate::failure::{Code, Result};
use crate::rules::{Change, Query, Rules, SchemaRequest, Selector, alias_target};
use crate::state::{Members, State};
use crate::subject;

/// A parsed value needs far more memory than its text.
const MAX_BODY_VALUES: usize = 10_000;

pub(super) enum Route {
    Constant(Value),
    ClusterId,
    Read(Read),
    Mutate(Mutation),
}

/// A `String` is a qualified subject, or for a config or mode, a scope.
pub(super) enum Read {
    /// Succeeds only if the state is current.
    Root,
    Subjects,
    Schemas,
    Contexts,
    /// The highest ID that a context has used or reserved.
    HighestId(String),
    ById(i32, IdView),
    ByGuid(Guid),
    IdsOfGuid(Guid),
    Versions(String),
    Version(String, Selector),
    Text(String, Selector),
    ReferencedBy(String, Selector),
    WithMetadata(String),
    LookUp(String, SchemaRequest),
    Test(String, Option<Selector>, SchemaRequest),
    Config(String),
    Mode(String),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum IdView {
    Entry,
    Text,
    Subjects,
    Versions,
}

pub(super) enum Mutation {
    Register(String, SchemaRequest),
    DeleteSubject(String),
    DeleteVersion(String, Selector),
    UpdateConfig(String, Members),
    DeleteConfig(String),
    UpdateMode(String, Members),
    DeleteMode(String),
    /// With the context's prefix.
    DeleteContext(String),
    AcceptTruncation(Members),
    ReserveIds(Members),
}

fn json_body<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T> {
    let invalid = |error| Code::BadRequest.because(format_args!("The request body is invalid: {error}"));
    if count_values(body) > MAX_BODY_VALUES {
        return Err(Code::TooLarge.because(format_args!("The request body has more than {MAX_BODY_VALUES} JSON values")));
    }
    // A struct would also be read from an array.
    serde_json::from_value(serde_json::from_slice::<Members>(body).map_err(invalid)?.into()).map_err(invalid)
}

/// Counts the separators outside strings.
fn count_values(json: &[u8]) -> usize {
    let (mut bytes, mut in_string, mut count) = (json.iter(), false, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => drop(bytes.next()),
            b'"' => in_string = !in_string,
            b',' | b'[' | b'{' if !in_string => count += 1,
            _ => {}
        }
    }
    count
}

impl Route {
    /// `context` is the prefix of the context in the path, and `path` what follows it.
    pub(super) fn parse(method: &str, context: &str, path: &[&str], body: &[u8]) -> Result<Self> {
        if let Some(route) = Self::find(method, context, path, body)? {
            return Ok(route);
        }
        let exists = ["GET", "POST", "PUT", "DELETE"].iter().any(|method| !matches!(Self::find(method, context, path, b"{}"), Ok(None)));
        Err(if exists {
            Code::MethodNotAllowed.because("HTTP 405 Method Not Allowed")
        } else {
            Code::NoRoute.because("HTTP 404 Not Found")
        })
    }

    fn find(method: &str, context: &str, path: &[&str], body: &[u8]) -> Result<Option<Self>> {
        let subject = |name: &str| subject::qualify(context, name);
        let scope = |rest: &[&str]| subject(rest.first().unwrap_or(&""));
        let not_found = |id: &str| Code::SchemaNotFound.because(format_args!("Schema {id} not found"));
        let by_id = |id: &str, view| id.parse().map(|id| Read::ById(id, view)).map_err(|_| not_found(id));
        let mutate = |mutation| Ok(Some(Self::Mutate(mutation)));
        Ok(Some(Self::Read(match (method, path) {
            ("GET", ["schemas", "types"]) => return Ok(Some(Self::Constant(json!(["JSON", "PROTOBUF", "AVRO"])))),
            ("GET", ["associations", ..]) => return Ok(Some(Self::Constant(json!([])))),
            ("GET", ["v1", "metadata", "version"]) => {
                return Ok(Some(Self::Constant(json!({ "version": env!("CARGO_PKG_VERSION"), "commitId": "milena" }))));
            }
            ("GET", ["v1", "metadata", "id"]) => return Ok(Some(Self::ClusterId)),
            ("GET" | "POST", []) => Read::Root,
            ("GET", ["subjects"]) => Read::Subjects,
            ("GET", ["schemas"]) => Read::Schemas,
            ("GET", ["contexts"]) => Read::Contexts,
            ("GET", ["reserved-ids", rest @ ..]) if rest.len() < 2 => Read::HighestId(scope(rest)),
            ("GET", ["schemas", "ids", id]) => by_id(id, IdView::Entry)?,
            ("GET", ["schemas", "ids", id, "schema"]) => by_id(id, IdView::Text)?,
            ("GET", ["schemas", "ids", id, "subjects"]) => by_id(id, IdView::Subjects)?,
            ("GET", ["schemas", "ids", id, "versions"]) => by_id(id, IdView::Versions)?,
            ("GET", ["schemas", "guids", guid]) => Read::ByGuid(guid.parse().map_err(|_| not_found(guid))?),
            ("GET", ["schemas", "guids", guid, "ids"]) => Read::IdsOfGuid(guid.parse().map_err(|_| not_found(guid))?),
            ("GET", ["subjects", name, "versions"]) => Read::Versions(subject(name)),
            ("GET", ["subjects", name, "versions", version]) => Read::Version(subject(name), Selector::parse(version)?),
            ("GET", ["subjects", name, "versions", version, "schema"]) => Read::Text(subject(name), Selector::parse(version)?),
            ("GET", ["subjects", name, "versions", version, "referencedby"]) => {
                Read::ReferencedBy(subject(name), Selector::parse(version)?)
            }
            ("GET", ["subjects", name, "metadata"]) => Read::WithMetadata(subject(name)),
            ("POST", ["subjects", name]) => Read::LookUp(subject(name), json_body(body)?),
            ("POST", ["compatibility", "subjects", name, "versions", rest @ ..]) if rest.len() < 2 => {
                Read::Test(subject(name), rest.first().map(|version| Selector::parse(version)).transpose()?, json_body(body)?)
            }
            ("GET", ["config", rest @ ..]) if rest.len() < 2 => Read::Config(scope(rest)),
            ("GET", ["mode", rest @ ..]) if rest.len() < 2 => Read::Mode(scope(rest)),
            ("POST", ["subjects", name, "versions"]) => return mutate(Mutation::Register(subject(name), json_body(body)?)),
            ("DELETE", ["subjects", name]) => return mutate(Mutation::DeleteSubject(subject(name))),
            ("DELETE", ["subjects", name, "versions", version]) => {
                return mutate(Mutation::DeleteVersion(subject(name), Selector::parse(version)?));
            }
            ("PUT", ["config", rest @ ..]) if rest.len() < 2 => return mutate(Mutation::UpdateConfig(scope(rest), json_body(body)?)),
            ("PUT", ["mode", rest @ ..]) if rest.len() < 2 => return mutate(Mutation::UpdateMode(scope(rest), json_body(body)?)),
            ("DELETE", ["config", rest @ ..]) if rest.len() < 2 => return mutate(Mutation::DeleteConfig(scope(rest))),
            ("DELETE", ["mode", rest @ ..]) if rest.len() < 2 => return mutate(Mutation::DeleteMode(scope(rest))),
            ("DELETE", ["contexts", name]) => return mutate(Mutation::DeleteContext(subject::prefix_of(name))),
            ("PUT", ["truncation"]) => return mutate(Mutation::AcceptTruncation(json_body(body)?)),
            ("PUT", ["reserved-ids"]) => return mutate(Mutation::ReserveIds(json_body(body)?)),
            _ => return Ok(None),
        })))
    }

    /// Whether a successful response stays true, so that a state that may be stale can give it.
    pub(super) fn is_immutable(&self) -> bool {
        use {IdView::Entry, IdView::Text, Selector::Number};
        matches!(
            self,
            Self::Read(
                Read::ById(_, Entry | Text) | Read::ByGuid(_) | Read::Version(_, Number(_)) | Read::Text(_, Number(_)) | Read::LookUp(..)
            )
        )
    }

    /// Whether the response is a schema's bare text instead of JSON.
    pub(super) fn is_text(&self) -> bool {
        matches!(self, Self::Read(Read::Text(..) | Read::ById(_, IdView::Text)))
    }

    /// Deletions do not follow an alias, so that they cannot remove another subject than the one that they name.
    pub(super) fn follow_alias(&mut self, state: &State) {
        use Read::{LookUp, ReferencedBy, Test, Text, Version, Versions, WithMetadata};
        if let Self::Mutate(Mutation::Register(subject, _))
        | Self::Read(
            Versions(subject)
            | Version(subject, _)
            | Text(subject, _)
            | ReferencedBy(subject, _)
            | WithMetadata(subject)
            | LookUp(subject, _)
            | Test(subject, ..),
        ) = self
        {
            *subject = alias_target(state, subject).into_owned();
        }
    }

    /// The operation that the user needs on the topic of a subject or scope. Lists are filtered instead.
    /// `registration` is what a new version needs.
    pub(super) fn requirement(&self, registration: AclOperation) -> Option<(AclOperation, &str)> {
        use Read::{
            ByGuid, ById, Config, Contexts, LookUp, Mode, ReferencedBy, Root, Schemas, Subjects, Test, Text, Version, Versions,
            WithMetadata,
        };
        match self {
            Self::Constant(_) | Self::ClusterId | Self::Read(Root | Subjects | Schemas | Contexts | ById(..) | ByGuid(_)) => None,
            Self::Read(Read::HighestId(_) | Read::IdsOfGuid(_)) => None,
            Self::Read(Config(scope) | Mode(scope)) if subject::split(scope).1.is_empty() => None,
            Self::Read(
                Versions(it)
                | Version(it, _)
                | Text(it, _)
                | ReferencedBy(it, _)
                | WithMetadata(it)
                | LookUp(it, _)
                | Test(it, ..)
                | Config(it)
                | Mode(it),
            ) => Some((AclOperation::Describe, it)),
            // An import chooses IDs, which all subjects of a context share.
            Self::Mutate(Mutation::UpdateMode(_, request))
                if request.get("mode").and_then(Value::as_str).is_some_and(|it| it.to_uppercase() == "IMPORT") =>
            {
                Some((AclOperation::AlterConfigs, ""))
            }
            Self::Mutate(Mutation::Register(subject, _)) => Some((registration, subject)),
            Self::Mutate(Mutation::DeleteSubject(subject) | Mutation::DeleteVersion(subject, _)) => Some((AclOperation::Delete, subject)),
            Self::Mutate(settings) => Some((AclOperation::AlterConfigs, settings.describe().1)),
        }
    }

    pub(super) fn schema(&self) -> Option<&SchemaRequest> {
        match self {
            Self::Read(Read::LookUp(_, request) | Read::Test(_, _, request)) | Self::Mutate(Mutation::Register(_, request)) => {
                Some(request)
            }
            _ => None,
        }
    }
}

impl Read {
    pub(super) fn run(&self, rules: &Rules<'_>, query: &Query, is_visible: &dyn Fn(&str) -> bool) -> Result<Reply> {
        let value = match self {
            Self::Root => Ok(json!({})),
            Self::Subjects => rules.subjects(query, is_visible),
            Self::Schemas => return rules.schemas(query, is_visible).map(Reply::Entries),
            Self::Contexts => rules.contexts(query, is_visible),
            Self::HighestId(scope) => rules.highest_id(subject::context_of(scope)),
            Self::ById(id, IdView::Entry) => rules.by_id(*id, query, is_visible),
            Self::ById(id, IdView::Text) => Ok(rules.by_id(*id, query, is_visible)?["schema"].take()),
            Self::ById(id, IdView::Subjects) => rules.subjects_of_id(*id, query, is_visible),
            Self::ById(id, IdView::Versions) => rules.versions_of_id(*id, query, is_visible),
            Self::ByGuid(guid) => rules.by_guid(*guid, query, is_visible),
            Self::IdsOfGuid(guid) => rules.ids_of_guid(*guid, query, is_visible),
            Self::Versions(subject) => rules.version_numbers(subject, query),
            Self::Version(subject, selector) => rules.version(subject, *selector, query),
            Self::Text(subject, selector) => Ok(rules.version(subject, *selector, query)?["schema"].take()),
            Self::ReferencedBy(subject, selector) => rules.referenced_by(subject, *selector, query, is_visible),
            Self::WithMetadata(subject) => rules.latest_with_metadata(subject, query),
            Self::LookUp(subject, request) => rules.look_up(subject, request, query),
            Self::Test(subject, selector, request) => rules.test(subject, *selector, request, query),
            Self::Config(scope) => rules.config(scope, query.flag("defaultToGlobal")),
            Self::Mode(scope) => rules.mode(scope, query.flag("defaultToGlobal")),
        };
        value.map(Reply::Json)
    }
}

impl Mutation {
    pub(super) fn decide(&self, rules: &Rules<'_>, query: &Query) -> Result<Change> {
        match self {
            Self::Register(subject, request) => rules.register(subject, request, query),
            Self::DeleteSubject(subject) => rules.delete_subject(subject, query.flag("permanent")),
            Self::DeleteVersion(subject, selector) => rules.delete_version(subject, *selector, query.flag("permanent")),
            Self::UpdateConfig(scope, request) => rules.update_config(scope, request),
            Self::DeleteConfig(scope) => rules.delete_config(scope),
            Self::UpdateMode(scope, request) => rules.update_mode(scope, request, query.flag("force")),
            Self::DeleteMode(scope) => rules.delete_mode(scope),
            Self::DeleteContext(prefix) => rules.delete_context(prefix),
            Self::AcceptTruncation(request) => rules.accept_truncation(request),
            Self::ReserveIds(request) => rules.reserve_ids(request),
        }
    }

    /// The action's name for the log, and its subject or scope.
    pub(super) fn describe(&self) -> (&'static str, &str) {
        match self {
            Self::Register(subject, _) => ("register", subject),
            Self::DeleteSubject(subject) => ("delete_subject", subject),
            Self::DeleteVersion(subject, _) => ("delete_version", subject),
            Self::UpdateConfig(scope, _) => ("update_config", scope),
            Self::DeleteConfig(scope) => ("delete_config", scope),
            Self::UpdateMode(scope, _) => ("update_mode", scope),
            Self::DeleteMode(scope) => ("delete_mode", scope),
            Self::DeleteContext(prefix) => ("delete_context", prefix),
            Self::AcceptTruncation(_) => ("accept_truncation", ""),
            Self::ReserveIds(_) => ("reserve_ids", ""),
        }
    }
}
