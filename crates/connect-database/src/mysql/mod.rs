//! Change capture from MySQL 8 and MariaDB 10.5 and later, through the row-based binary log.
//!
//! With `binlog_row_metadata=FULL`, the log has the names, types and key of a table before its rows, so DDL needs no parsing.
//! A position is a file and an offset on one server. Its GTIDs are used only to find it on another.
//!
//! Reading order: this file, `options`; `position`, `gtid`, `status` and `resume` (places in the log); `catalog`, `privileges`,
//! `defaults`, `view`, `snapshot` and `chunks` (reading tables); `dump`, `stream`, `lookahead`, `statement` and `rows` (reading the log);
//! `foreign_keys` and `cascades`; `values`, `compressed`, `charset`, `client`, `relay` (TLS that the driver cannot provide).

mod cascades;
mod catalog;
mod charset;
mod chunks;
pub(super) mod client;
mod compressed;
mod defaults;
mod dump;
mod foreign_keys;
mod gtid;
mod lookahead;
mod options;
mod position;
mod privileges;
mod relay;
mod resume;
mod rows;
mod snapshot;
mod statement;
mod status;
mod stream;
mod values;
mod view;

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use milena_connect_api::support::ForeignOption;
use milena_connect_api::{Config, Error, Key, Problem, Result};
use milena_support::CollectByInsert;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use self::cascades::Cascades;
use self::charset::Charsets;
use self::chunks::Chunks;
use self::client::error;
use self::dump::Dump;
use self::position::BinlogPosition;
use self::snapshot::Snapshot;
use super::capture::output::{Output, Queries};
use super::capture::selection::TableColumns;
use super::capture::settings::Settings;
use super::capture::table::TableName;
use super::capture::{Database, Durable, Gap};
use super::endpoint::Endpoint;

const SYSTEM_DATABASES: &[&str] = &["information_schema", "mysql", "performance_schema", "sys"];
/// Server variables with their required values, and whether the server must have them.
const REQUIRED: &[(&str, &str, bool)] = &[
    ("log_bin", "ON", true),
    ("binlog_format", "ROW", true),
    ("binlog_row_image", "FULL", true),
    ("binlog_row_metadata", "FULL", true),
    ("binlog_row_value_options", "", false),
    ("log_bin_compress", "OFF", false),
];

#[derive(Clone)]
pub(super) struct MySql {
    settings: Arc<Settings>,
    endpoint: Endpoint,
    id: u32,
    /// MariaDB has none.
    uuid: Option<String>,
    is_mariadb: bool,
    has_gtids: bool,
    orders_commits: bool,
    includes_query: bool,
    charsets: Arc<Charsets>,
    /// `lower_case_table_names=1`.
    folds_names: bool,
    logs_cascades: bool,
    /// The stream has it while it runs.
    cascades: Cascades,
}

/// A statement has the values of hidden columns in the clear.
fn includes_query(config: &Config) -> Result<bool> {
    let hides = |name: &str| matches!(name, "column.exclude.list" | "column.include.list") || name.starts_with("column.mask.");
    let is_set = config.flag("include.query");
    match config.iter().map(|(name, _)| name).find(|name| hides(name) && !config.list(name).is_empty()) {
        Some(_) if is_set => {
            Err(config.invalid("include.query", "false when columns are masked or left out, because a statement would show their values"))
        }
        _ => Ok(is_set),
    }
}

#[async_trait]
impl Database for MySql {
    type Position = BinlogPosition;
    type Snapshot = Snapshot;
    const NAMESPACE: &str = "database";
    const OPTIONS: &[Key] = options::OPTIONS;
    const FOREIGN_OPTIONS: &[ForeignOption] = options::FOREIGN;

    fn validate(config: &Config) -> Vec<Problem> {
        let errors = [("database.hostname", endpoint(config).err()), ("include.query", includes_query(config).err())];
        errors.into_iter().filter_map(|(option, error)| Some(Problem::new(option, error?))).collect()
    }

    async fn probe(config: &Config) -> Result<()> {
        let mut connection = client::connect(&endpoint(config)?).await?;
        check_variables(&variables(&mut connection).await?)?;
        connection.disconnect().await.map_err(error)
    }

    async fn open(settings: Arc<Settings>, resume: Option<&mut BinlogPosition>, _: Durable<BinlogPosition>) -> Result<Result<Self, Gap>> {
        let (config, endpoint) = (&settings.config, endpoint(&settings.config)?);
        let mut connection = client::connect(&endpoint).await?;
        let mut variables = variables(&mut connection).await?;
        check_variables(&variables)?;
        let id = variables.get("server_id").and_then(|id| id.parse().ok()).unwrap_or_default();
        if config.number::<u32>("database.server.id")? == id {
            return Err(config.invalid("database.server.id", "an ID other than the server's own"));
        }
        let is_mariadb = variables.get("version").is_some_and(|version| version.contains("MariaDB"));
        let includes_query = includes_query(config)?;
        if is_mariadb && includes_query {
            return Err(config.invalid("include.query", "false for MariaDB, whose statements the connector cannot request"));
        }
        let mut server = Self {
            cascades: Cascades::default(),
            has_gtids: is_mariadb || variables.get("gtid_mode").is_some_and(|mode| mode == "ON"),
            orders_commits: variables.get("binlog_order_commits").is_some_and(|value| value == "ON"),
            folds_names: variables.get("lower_case_table_names").is_some_and(|value| value == "1"),
            logs_cascades: variables.get("innodb_native_foreign_keys").is_some_and(|value| value == "OFF"),
            uuid: variables.remove("server_uuid"),
            includes_query,
            charsets: Arc::new(Charsets::load(&mut connection).await?),
            settings,
            endpoint,
            id,
            is_mariadb,
        };
        if let Some(position) = resume {
            match resume::locate(&server, &mut connection, position).await? {
                Ok(located) => *position = located,
                Err(gap) => return Ok(Err(gap)),
            }
        }
        server.check_log_filters(&mut connection).await?;
        server.cascades = Cascades::read(&server, &mut connection).await?;
        connection.disconnect().await.map_err(error)?;
        Ok(Ok(server))
    }

    async fn columns(&mut self) -> Result<TableColumns> {
        let mut connection = client::connect(&self.endpoint).await?;
        let mut tables = TableColumns::new();
        for table in catalog::captured_tables(self, &mut connection).await?.into_keys() {
            let definitions = catalog::definitions(self, &mut connection, &table).await?;
            tables.insert(table, definitions.into_iter().map(|definition| definition.name).collect());
        }
        connection.disconnect().await.map_err(error)?;
        Ok(tables)
    }

    async fn check_former_keys(&mut self) -> Result<()> {
        let mut connection = client::connect(&self.endpoint).await?;
        for table in catalog::captured_tables(self, &mut connection).await?.into_keys().filter(|table| !self.settings.has_chosen_key(table))
        {
            catalog::check_early_dates_in_key(self, &mut connection, &table).await?;
        }
        connection.disconnect().await.map_err(error)
    }

    async fn first_position(&mut self) -> Result<BinlogPosition> {
        self.attribute(status::end_of_log(&mut client::connect(&self.endpoint).await?).await?).await
    }

    async fn begin_snapshot(&mut self) -> Result<(Snapshot, BinlogPosition)> {
        let (snapshot, position) = Snapshot::begin(self).await?;
        Ok((snapshot, self.attribute(position).await?))
    }

    async fn copy(&mut self, snapshot: Snapshot, output: &mut Output<BinlogPosition>) -> Result<()> {
        snapshot.copy(self, output).await
    }

    async fn stream(&mut self, output: &mut Output<BinlogPosition>, until: Option<&BinlogPosition>) -> Result<()> {
        let mut cascades = std::mem::take(&mut self.cascades);
        let streamed = stream::read(self, &mut cascades, output, until).await;
        self.cascades = cascades;
        streamed
    }

    async fn queries(&mut self) -> Result<Box<dyn Queries<BinlogPosition>>> {
        Ok(Box::new(Chunks::open(self).await?))
    }
}

impl MySql {
    /// Marks `position` as one in this server's present file of that name.
    async fn attribute(&self, position: BinlogPosition) -> Result<BinlogPosition> {
        // After a reset, the offset may be in the middle of an event.
        let start = BinlogPosition::new(position.file.clone(), position::FIRST_EVENT);
        let created = Some(Dump::open(self, &start).await?.created);
        Ok(BinlogPosition { server_id: Some(self.id), server_uuid: self.uuid.clone(), created, ..position })
    }

    /// Fails if `binlog_do_db` or `binlog_ignore_db` keeps a captured table out of the log.
    async fn check_log_filters(&self, connection: &mut Conn) -> Result<()> {
        let status = status::log_status(connection).await?;
        let [only, ignored] = [2, 3].map(|column| status.get::<Option<String>, _>(column).flatten().unwrap_or_default());
        if only.is_empty() && ignored.is_empty() {
            return Ok(());
        }
        let has = |list: &str, table: &TableName| list.split(',').any(|database| database == table.namespace);
        let is_logged = |table: &TableName| if only.is_empty() { !has(&ignored, table) } else { has(&only, table) };
        match catalog::captured_tables(self, connection).await?.keys().find(|table| !is_logged(table)) {
            Some(table) => Err(Error::failed(format_args!("binlog_do_db or binlog_ignore_db keeps {table} out of the binary log"))),
            None => Ok(()),
        }
    }

    /// The catalog's spelling of a name that a statement has as it was typed.
    fn resolve(&self, name: TableName) -> TableName {
        if self.folds_names { TableName::new(name.namespace.to_lowercase(), name.table.to_lowercase()) } else { name }
    }

    fn captures_database(&self, database: &str) -> bool {
        !SYSTEM_DATABASES.contains(&database) && self.settings.captures_namespace(database)
    }

    fn captures(&self, table: &TableName) -> bool {
        !SYSTEM_DATABASES.contains(&table.namespace.as_str()) && self.settings.captures(table)
    }
}

/// Whether the user can take one of the locks that the snapshot of a table without a key needs. The probes lock nothing.
#[cfg(feature = "postgres")]
pub(super) async fn may_lock_tables(config: &Config, database: &str) -> Result<bool> {
    const DATABASE_ACCESS_DENIED: u16 = 1044;
    let mut connection = client::connect(&endpoint(config)?).await?;
    let is_mariadb = variables(&mut connection).await?.get("version").is_some_and(|version| version.contains("MariaDB"));
    let missing = catalog::quote_table(&TableName::new(database, "milena_no_such_table"))?;
    let locked = connection.query_drop(format!("LOCK TABLES {missing} READ")).await;
    let is_denied = matches!(locked, Err(mysql_async::Error::Server(reported)) if reported.code == DATABASE_ACCESS_DENIED);
    Ok(is_mariadb || !is_denied || connection.query_drop(format!("FLUSH LOCAL TABLES {missing}")).await.is_ok())
}

fn endpoint(config: &Config) -> Result<Endpoint> {
    Endpoint::of_source(config, "database.ssl.mode", "database.ssl.truststore")
}

async fn variables(connection: &mut Conn) -> Result<BTreeMap<String, String>> {
    let names = "Variable_name LIKE '%bin%' OR Variable_name IN \
        ('gtid_mode', 'innodb_native_foreign_keys', 'lower_case_table_names', 'server_id', 'server_uuid', 'version')";
    Ok(connection.query(format!("SHOW GLOBAL VARIABLES WHERE {names}")).await.map_err(error)?.into_iter().collect_by_insert())
}

fn check_variables(variables: &BTreeMap<String, String>) -> Result<()> {
    let wrong = REQUIRED.iter().filter(|(name, value, must_exist)| variables.get(*name).map_or(*must_exist, |actual| actual != value));
    let wrong: Vec<String> = wrong.map(|(name, value, _)| format!("{name}='{value}'")).collect();
    let remedy = "set that in the server's configuration, or in MySQL with SET PERSIST";
    if wrong.is_empty() {
        Ok(())
    } else {
        Err(Error::failed(format_args!("change capture needs a server with {}; {remedy}", wrong.join(", "))))
    }
}
