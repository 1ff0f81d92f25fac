//! Catalogs, which find a table's current metadata and replace it atomically.

mod auth;
mod bucket;
mod http;
mod rest;
pub(crate) mod stage;

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use milena_connect_api::{Error, Json, Properties, Result};

pub(crate) use self::http::check_url;
use crate::format::metadata::{Definition, Metadata, Update};
use crate::storage::Storage;

const MAX_NAME_BYTES: usize = 255;

/// A table's namespaces and its own name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TableName(String);

/// A table as it was loaded.
pub(crate) struct Table {
    pub(crate) name: TableName,
    pub(crate) metadata: Metadata,
    pub(crate) storage: Arc<Storage>,
    /// In the bucket catalog and in a stage, the number of the metadata file and its content.
    version: Option<(u64, Json)>,
}

#[derive(Debug)]
pub(crate) enum Outcome {
    Committed,
    /// The table had changed, and the update was not applied.
    Conflict,
    /// The update may have been applied, or may still be.
    Unknown(Error),
}

#[async_trait]
pub(crate) trait Catalog: Send + Sync {
    /// `None` if the table does not exist.
    async fn load(&self, name: &TableName) -> Result<Option<Table>>;

    /// Succeeds also if another writer has created the table meanwhile.
    async fn create(&self, name: &TableName, definition: &Definition) -> Result<()>;

    /// Applies `update`, unless the table is no longer as in `base`. After an error, it was not applied.
    async fn commit(&self, base: &Table, update: &Update) -> Result<Outcome>;
}

/// The catalog that Iceberg's catalog `properties` describe. It sends no request yet.
pub(crate) fn open(properties: &Properties) -> Result<Box<dyn Catalog>> {
    Ok(if is_rest(properties) { Box::new(rest::Rest::new(properties)?) } else { Box::new(bucket::Bucket::new(properties)?) })
}

pub(crate) fn is_rest(properties: &Properties) -> bool {
    let is_named = properties.get("type").is_some_and(|kind| kind.eq_ignore_ascii_case("rest"));
    is_named || properties.get("catalog-impl").is_some_and(|class| class.ends_with(".RESTCatalog"))
}

impl TableName {
    pub(crate) const RULE: &str = "names of letters, digits, _ and -, separated by dots";

    /// The parts become directories and parts of URLs, and a record may supply them.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let is_part = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
        (text.len() <= MAX_NAME_BYTES && text.split('.').all(is_part)).then(|| Self(text.to_owned()))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn namespace(&self) -> Vec<&str> {
        self.0.rsplit_once('.').map(|(namespace, _)| namespace.split('.').collect()).unwrap_or_default()
    }

    fn own_name(&self) -> &str {
        self.0.rsplit('.').next().unwrap_or_default()
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Table {
    /// Loads the table again. Fails if it is gone, or if another has its name.
    pub(crate) async fn reload(&self, catalog: &dyn Catalog) -> Result<Self> {
        match catalog.load(&self.name).await? {
            Some(table) if table.metadata.table_uuid == self.metadata.table_uuid => Ok(table),
            Some(_) => Err(Error::failed("the table was replaced by another of the same name")),
            None => Err(Error::failed("the table was dropped")),
        }
    }
}
