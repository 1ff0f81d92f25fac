//! A client of the Iceberg REST catalog API.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use http::{Method, StatusCode};
use milena_connect_api::{Error, Json, Properties, Result, json};
use milena_support::{CollectByInsert, lock};
use object_store::client::HttpRequest;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tokio::sync::OnceCell;

use super::auth::Auth;
use super::http::{Http, Response, check_url, request, set_header};
use super::{Catalog, Outcome, Table, TableName};
use crate::format::metadata::{Definition, Metadata, Update};
use crate::storage::Storage;

/// A prefix is a part of a path that the catalog may have encoded already.
const UNSAFE_IN_PREFIX: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>').add(b'?').add(b'`').add(b'|');

const REMOTE_SIGNING: &str = "s3.remote-signing-enabled";

pub(super) struct Rest {
    uri: String,
    properties: Properties,
    http: Http,
    auth: Auth,
    /// The connector's properties, merged with those that the catalog sends.
    merged: OnceCell<Properties>,
    /// Each lasts until the catalog sends other credentials for its table.
    storages: Mutex<BTreeMap<TableName, Arc<Storage>>>,
}

impl Rest {
    pub(super) fn new(properties: &Properties) -> Result<Self> {
        let uri = properties.get("uri").ok_or_else(|| Error::config("the option iceberg.catalog.uri is required"))?.trim_end_matches('/');
        check_url(uri).map_err(|error| error.context("iceberg.catalog.uri"))?;
        Ok(Self {
            uri: uri.to_owned(),
            properties: properties.clone(),
            http: Http::new()?,
            auth: Auth::new(properties, uri)?,
            merged: OnceCell::new(),
            storages: Mutex::default(),
        })
    }

    async fn merged(&self) -> Result<&Properties> {
        let fetch = async || {
            let warehouse =
                self.properties.get("warehouse").map(|name| form_urlencoded::byte_serialize(name.as_bytes()).collect::<String>());
            let query = warehouse.map(|name| format!("?warehouse={name}")).unwrap_or_default();
            let response = self.call(Method::GET, &format!("{}/v1/config{query}", self.uri), None).await?;
            let config = response.success("read the catalog's configuration")?;
            if !config.is_object() {
                return Err(Error::failed(format_args!("{} is not an Iceberg REST catalog", self.uri)));
            }
            Ok(strings(&config["defaults"]).chain(self.properties.clone()).chain(strings(&config["overrides"])).collect_by_insert())
        };
        self.merged.get_or_try_init(fetch).await
    }

    /// The URL of the namespaces, followed by `rest`.
    async fn url(&self, rest: &str) -> Result<String> {
        let merged = self.merged().await?;
        // The requests carry credentials, so the catalog cannot send them to another server.
        let origin = |uri: &str| uri.parse::<http::Uri>().ok().map(|uri| (uri.scheme().cloned(), uri.authority().cloned()));
        let uri = merged.get("uri").filter(|uri| origin(uri) == origin(&self.uri)).map_or(&*self.uri, |uri| uri.trim_end_matches('/'));
        let prefix = merged.get("prefix").map(|prefix| prefix.trim_matches('/')).filter(|prefix| !prefix.is_empty());
        let prefix = prefix.map(|prefix| format!("/{}", utf8_percent_encode(prefix, UNSAFE_IN_PREFIX))).unwrap_or_default();
        Ok(format!("{uri}/v1{prefix}/namespaces{rest}"))
    }

    async fn tables_url(&self, name: &TableName) -> Result<String> {
        if name.namespace().is_empty() {
            return Err(Error::config("a table in a REST catalog needs a namespace, as in sales.orders"));
        }
        self.url(&format!("/{}/tables", name.namespace().join("%1F"))).await
    }

    async fn table_url(&self, name: &TableName) -> Result<String> {
        Ok(format!("{}/{}", self.tables_url(name).await?, name.own_name()))
    }

    /// `None` if the namespace has no location.
    async fn location_in_namespace(&self, name: &TableName) -> Result<Option<String>> {
        let response = self.call(Method::GET, &self.url(&format!("/{}", name.namespace().join("%1F"))).await?, None).await?;
        let location = ["location", "locationUri"].iter().find_map(|member| response.body["properties"][member].as_str());
        Ok(location.map(|location| format!("{}/{}", location.trim_end_matches('/'), name.own_name())))
    }

    async fn prepare(&self, method: Method, url: &str, body: Option<&Json>) -> Result<HttpRequest> {
        let mut request = request(method, url, "application/json", body.map(Json::to_string).unwrap_or_default())?;
        for (name, value) in self.properties.iter().filter_map(|(name, value)| Some((name.strip_prefix("header.")?, value))) {
            set_header(&mut request, name, value)?;
        }
        self.auth.apply(&self.http, &mut request).await?;
        Ok(request)
    }

    /// A request is repeated only if the catalog has refused its token, and so has done nothing.
    async fn call(&self, method: Method, url: &str, body: Option<&Json>) -> Result<Response> {
        let response = self.http.send(self.prepare(method.clone(), url, body).await?).await?;
        let has_expired = response.status == StatusCode::UNAUTHORIZED || response.status == 419;
        if has_expired && self.auth.forget().await {
            return self.http.send(self.prepare(method, url, body).await?).await;
        }
        Ok(response)
    }

    /// The store of a table, with the settings and credentials in the `loaded` response.
    async fn storage(&self, name: &TableName, location: &str, loaded: &Json) -> Result<Arc<Storage>> {
        let vended = loaded["storage-credentials"].as_array().into_iter().flatten();
        let covers = |prefix: &&str| format!("{location}/").starts_with(prefix);
        let vended = vended.filter_map(|entry| Some((entry["prefix"].as_str().filter(covers)?.len(), &entry["config"])));
        let mut properties = self.merged().await?.clone();
        properties.extend(strings(&loaded["config"]));
        properties.extend(vended.max_by_key(|(length, _)| *length).into_iter().flat_map(|(_, config)| strings(config)));
        // The catalog may know the store under an address that only it can reach.
        for name in ["s3.endpoint", REMOTE_SIGNING] {
            properties.extend(self.properties.get(name).map(|value| (name.to_owned(), value.clone())));
        }
        let signs_remotely = properties.get(REMOTE_SIGNING).is_some_and(|flag| flag == "true");
        if signs_remotely && !properties.contains_key("s3.access-key-id") {
            let remedy = "set iceberg.catalog.s3.access-key-id, or iceberg.catalog.s3.remote-signing-enabled=false for the worker's own \
                credentials, or if the catalog can issue some, iceberg.catalog.header.X-Iceberg-Access-Delegation=vended-credentials";
            return Err(Error::config(format_args!("the catalog asks for remote signing, which the sink does not support; {remedy}")));
        }
        let mut storages = lock(&self.storages);
        if storages.get(name).is_none_or(|storage| storage.properties != properties) {
            storages.insert(name.clone(), Arc::new(Storage::new(properties)));
        }
        Ok(storages[name].clone())
    }
}

#[async_trait]
impl Catalog for Rest {
    async fn load(&self, name: &TableName) -> Result<Option<Table>> {
        let response = self.call(Method::GET, &self.table_url(name).await?, None).await?;
        // A proxy can answer 404 too, but without the catalog's error.
        if response.status == StatusCode::NOT_FOUND && response.body["error"].is_object() {
            return Ok(None);
        }
        let loaded = response.success("load the table")?;
        let metadata = Metadata::parse(&loaded["metadata"])?;
        let storage = self.storage(name, &metadata.location, &loaded).await?;
        Ok(Some(Table { name: name.clone(), metadata, storage, version: None }))
    }

    async fn create(&self, name: &TableName, definition: &Definition) -> Result<()> {
        let namespace = name.namespace();
        let mut refusal = None;
        for depth in 1..=namespace.len() {
            let body = json!({ "namespace": &namespace[..depth], "properties": {} });
            let response = self.call(Method::POST, &self.url("").await?, Some(&body)).await?;
            // The user may be allowed to create tables only, in a namespace that exists.
            if !response.status.is_success() && response.status != StatusCode::CONFLICT {
                refusal = Some(response.error("create the namespace"));
            }
        }
        let mut properties = definition.properties.clone();
        // Amazon's table buckets stop expiring snapshots if a table has such a property.
        if self.properties.get("rest.signing-name").is_some_and(|service| service == "s3tables") {
            properties.retain(|name, _| !name.starts_with("history.expire."));
        }
        properties.insert("format-version".to_owned(), "2".to_owned());
        let location = properties.remove("location");
        let mut body = json!({ "name": name.own_name(), "schema": definition.schema.to_json(), "partition-spec": definition.spec });
        (body["properties"], body["stage-create"]) = (json!(properties), false.into());
        location.iter().for_each(|location| body["location"] = location.as_str().into());
        let url = self.tables_url(name).await?;
        let mut response = self.call(Method::POST, &url, Some(&body)).await?;
        // Glue chooses no location itself.
        if response.status == StatusCode::BAD_REQUEST
            && location.is_none()
            && let Some(location) = self.location_in_namespace(name).await?
        {
            body["location"] = location.into();
            response = self.call(Method::POST, &url, Some(&body)).await?;
        }
        match (response.status, refusal) {
            // A conflict can also mean that the catalog refuses a property.
            (StatusCode::CONFLICT, _) if self.load(name).await?.is_some() => Ok(()),
            (StatusCode::NOT_FOUND, Some(refusal)) => Err(refusal),
            _ => response.success("create the table").map(drop),
        }
    }

    async fn commit(&self, base: &Table, update: &Update) -> Result<Outcome> {
        let url = self.table_url(&base.name).await?;
        let mut body = update.to_request(&base.metadata);
        body["identifier"] = json!({ "namespace": base.name.namespace(), "name": base.name.own_name() });
        let response = match self.call(Method::POST, &url, Some(&body)).await {
            Ok(response) => response,
            Err(error) => return Ok(Outcome::Unknown(error)),
        };
        match response.status {
            // After a redirect, the success may be that of another request.
            status if status.is_success() && is_applied(update, &response.body) => Ok(Outcome::Committed),
            StatusCode::CONFLICT => Ok(Outcome::Conflict),
            status if status.is_client_error() && status != StatusCode::REQUEST_TIMEOUT => Err(response.error("commit")),
            _ => Ok(Outcome::Unknown(Error::retriable(response.error("confirm the commit")))),
        }
    }
}

/// Whether the response to a commit has a table, with the new snapshot if there is one.
fn is_applied(update: &Update, response: &Json) -> bool {
    let metadata = &response["metadata"];
    match update {
        Update::Snapshot(snapshot, _) | Update::Migration(_, snapshot, _) => metadata["current-snapshot-id"] == snapshot.snapshot_id,
        _ => metadata.is_object(),
    }
}

/// The members of a JSON object whose values are strings.
fn strings(object: &Json) -> impl Iterator<Item = (String, String)> {
    object.as_object().into_iter().flatten().filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())))
}
