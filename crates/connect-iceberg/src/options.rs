//! The connector's options. Those of Apache's sink keep their names and, unless the manual says otherwise, their defaults.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_connect_api::support::ForeignOption;
use milena_connect_api::support::Placeholder;
use milena_connect_api::{Config, Error, Key, Kind, Problem, Properties, Result};
use milena_support::{ByInsert, CollectByInsert};
use regex::Regex;

use crate::catalog::{self, TableName};
use crate::format::partition::Term;
use crate::parquet::WriteOptions;
use crate::record::change::Rules;
use crate::record::convert::Mapping;
use crate::record::evolve::Stated;
use crate::record::times::TimeUnit;
use crate::routing::{Routing, Selector};
use crate::{foreign, storage};

const TABLES: &str = "iceberg.tables";
const DYNAMIC: &str = "iceberg.tables.dynamic-enabled";
const ROUTE_FIELD: &str = "iceberg.tables.route-field";
const ROUTE_BY_TOPIC: &str = "iceberg.tables.route-by-topic";
const UPSERT: &str = "iceberg.tables.upsert-mode-enabled";
const CDC_FIELD: &str = "iceberg.tables.cdc-field";
const IGNORE_KEYS: &str = "iceberg.tables.ignore-keys";
const TIME_UNIT: &str = "iceberg.tables.time-unit";
const ID_COLUMNS: &str = "iceberg.tables.default-id-columns";
const PARTITION_BY: &str = "iceberg.tables.default-partition-by";
const WRITE_PROPERTIES: &str = "iceberg.tables.write-props.";
const COLUMN: &str = "iceberg.tables.column.";
const PER_TABLE: &str = "iceberg.table.";
const CATALOG: &str = "iceberg.catalog.";
const CATALOG_TYPE: &str = "iceberg.catalog.type";
const COMMIT_INTERVAL: &str = "iceberg.control.commit.interval-ms";
pub(crate) const ON_ROLLBACK: &str = "iceberg.offsets.on-rollback";
pub(crate) const SCOPE: &str = "iceberg.offsets.scope";
pub(crate) const REPLACES_GROUP: &str = "iceberg.offsets.replaces-group";
/// The metadata of a committed offset has an entry for each.
pub(crate) const MAX_TABLES: usize = 100;
/// With a table for each topic, that metadata has only one entry.
pub(crate) const MAX_TOPIC_TABLES: usize = 1000;
/// A file must be committed long before it could count as an orphan.
const MAX_COMMIT_INTERVAL_MS: i64 = 3_600_000;

pub(crate) const OPTIONS: &[Key] = &[
    Key::optional(TABLES, Kind::List, "The tables to write, each as namespace.name."),
    Key::with_default(DYNAMIC, Kind::Boolean, "false", "Whether each record's route is the name of its table."),
    Key::optional(ROUTE_FIELD, Kind::String, "The field whose value is a record's route."),
    Key::with_default(ROUTE_BY_TOPIC, Kind::Boolean, "false", "Whether a record's topic is its route."),
    Key::optional(UPSERT, Kind::Boolean, "Whether a record replaces the row of its key, and change events and tombstones are applied."),
    Key::optional(CDC_FIELD, Kind::String, "The field that has the operation I, U or D. It turns upserts on."),
    Key::optional(ID_COLUMNS, Kind::List, "The columns that identify a row. By default those of the table, or of the record's key."),
    Key::with_default(IGNORE_KEYS, Kind::Boolean, "false", "Whether only a record's value identifies its row."),
    Key::optional(PARTITION_BY, Kind::String, "The partitioning of new tables, such as day(at), bucket(id, 16)."),
    Key::with_default("iceberg.tables.auto-create-enabled", Kind::Boolean, "false", "Whether a missing table is created."),
    Key::with_default("iceberg.tables.evolve-schema-enabled", Kind::Boolean, "false", "Whether columns are added, widened and relaxed."),
    Key::with_default("iceberg.tables.schema-force-optional", Kind::Boolean, "false", "Whether a new table's columns are all optional."),
    Key::with_default("iceberg.tables.schema-case-insensitive", Kind::Boolean, "false", "Whether fields match columns ignoring case."),
    Key::with_default("iceberg.tables.replace-null-with-default", Kind::Boolean, "false", "Whether a null becomes its field's default."),
    Key::with_default(TIME_UNIT, Kind::String, "auto", "What a plain number counts in a timestamp column: auto, seconds or milliseconds."),
    Key::optional("iceberg.tables.column.*", Kind::String, "The type of a column, such as double for items.price."),
    Key::optional("iceberg.tables.auto-create-props.*", Kind::String, "Properties of new tables."),
    Key::optional("iceberg.tables.write-props.*", Kind::String, "The codec, its level and the file size, instead of the table's."),
    Key::optional("iceberg.table.*", Kind::String, "NAME.id-columns, NAME.partition-by and NAME.route-regex, for one table."),
    Key::optional(CATALOG_TYPE, Kind::String, "rest, or hadoop for tables that are only files in a directory or bucket."),
    Key::optional("iceberg.catalog.warehouse", Kind::String, "The directory or s3:// URI of the tables, or a REST catalog's warehouse."),
    Key::optional("iceberg.catalog.uri", Kind::String, "The URL of the REST catalog."),
    Key::optional("iceberg.catalog.prefix", Kind::String, "The prefix of its paths, unless it sends one."),
    Key::optional("iceberg.catalog.header.*", Kind::String, "Headers of its requests."),
    Key::optional("iceberg.catalog.rest.auth.type", Kind::Choice(&["none", "oauth2", "sigv4"]), "By default it follows from the options."),
    Key::optional("iceberg.catalog.token", Kind::Password, "A bearer token."),
    Key::optional("iceberg.catalog.credential", Kind::Password, "ID:SECRET of an OAuth client."),
    Key::optional("iceberg.catalog.oauth2-server-uri", Kind::String, "The token endpoint. By default it is the catalog's."),
    Key::optional("iceberg.catalog.scope", Kind::String, "The OAuth scope. By default it is catalog."),
    Key::optional("iceberg.catalog.audience", Kind::String, "The OAuth audience."),
    Key::optional("iceberg.catalog.resource", Kind::String, "The OAuth resource."),
    Key::optional("iceberg.catalog.rest.sigv4-enabled", Kind::Boolean, "Whether requests to the catalog have AWS signatures."),
    Key::optional("iceberg.catalog.rest.signing-name", Kind::String, "The service to sign for, such as glue or s3tables."),
    Key::optional("iceberg.catalog.rest.signing-region", Kind::String, "The region to sign for."),
    Key::optional("iceberg.catalog.rest.access-key-id", Kind::String, "The key to sign with. By default it is that of the store."),
    Key::optional("iceberg.catalog.rest.secret-access-key", Kind::Password, "The secret of that key."),
    Key::optional("iceberg.catalog.rest.session-token", Kind::Password, "The session token of that key."),
    Key::optional("iceberg.catalog.s3.endpoint", Kind::String, "The endpoint of an S3-compatible store."),
    Key::optional("iceberg.catalog.client.region", Kind::String, "The bucket's region."),
    Key::optional("iceberg.catalog.s3.region", Kind::String, "Another name for that option."),
    Key::optional("iceberg.catalog.s3.access-key-id", Kind::String, "Without it, credentials come from the environment or the role."),
    Key::optional("iceberg.catalog.s3.secret-access-key", Kind::Password, "The secret of that key."),
    Key::optional("iceberg.catalog.s3.session-token", Kind::Password, "The session token of that key."),
    Key::optional("iceberg.catalog.s3.path-style-access", Kind::Boolean, "Whether the bucket is in the path. By default it is."),
    Key::optional("iceberg.catalog.s3.checksum-enabled", Kind::Boolean, "Whether uploads have a SHA-256 checksum."),
    Key::optional("iceberg.catalog.s3.sse.type", Kind::Choice(&["none", "s3", "kms"]), "The server-side encryption to request."),
    Key::optional("iceberg.catalog.s3.sse.key", Kind::String, "The key for kms."),
    Key::with_default(COMMIT_INTERVAL, Kind::Integer(1, MAX_COMMIT_INTERVAL_MS), "300000", "How often each task commits."),
    Key::with_default("iceberg.buffer.bytes", Kind::Integer(1 << 16, i32::MAX as i64), "67108864", "The memory for uncommitted rows."),
    Key::with_default("iceberg.maintenance.enabled", Kind::Boolean, "true", "Whether files are merged, and snapshots and orphans removed."),
    Key::with_default("iceberg.maintenance.interval-ms", Kind::POSITIVE, "300000", "The longest time between two runs of maintenance."),
    Key::optional(SCOPE, Kind::String, "A name under which the tables keep this connector's offsets apart from those of others."),
    Key::optional(
        REPLACES_GROUP,
        Kind::String,
        "The consumer group of an earlier connector, at whose offsets in the tables this one continues.",
    ),
    Key::with_default(ON_ROLLBACK, Kind::Choice(&["fail", "replay"]), "fail", "Whether a table that was rolled back is written again."),
    Key::with_default("unavailable.value.placeholder", Kind::String, "__debezium_unavailable_value", "It stands for an unchanged value."),
];

/// With these, the converters change no value that a column could hold.
pub(crate) const CONVERTER_DEFAULTS: &[(&str, &str)] = &[("milena.time.precision", "exact"), ("milena.mark.instants", "true")];

pub(crate) struct Settings {
    /// Iceberg's catalog properties.
    pub(crate) catalog: Properties,
    pub(crate) routing: Routing,
    pub(crate) rules: Rules,
    pub(crate) creates_tables: bool,
    pub(crate) evolves_schemas: bool,
    pub(crate) stated: Stated,
    /// Whether the connector has no other task.
    pub(crate) is_only_task: bool,
    pub(crate) create_properties: Properties,
    pub(crate) write_properties: Properties,
    defaults: TableSettings,
    by_table: BTreeMap<TableName, TableSettings>,
    pub(crate) commit_interval: Duration,
    pub(crate) buffer_bytes: usize,
    /// `None` without maintenance.
    pub(crate) maintenance_interval: Option<Duration>,
    pub(crate) scope: String,
    pub(crate) replaced_group: String,
    pub(crate) replays_rollbacks: bool,
    /// Whether the worker goes on after a rejected record.
    pub(crate) tolerates_errors: bool,
}

#[derive(Clone)]
pub(crate) struct TableSettings {
    pub(crate) id_columns: Vec<String>,
    pub(crate) partition_by: Vec<Term>,
    route: Option<Regex>,
}

type Checked<T> = Result<T, Problem>;

impl Settings {
    pub(crate) fn new(config: &Config) -> Result<Self, Vec<Problem>> {
        let is_own = |name: &str| {
            let is_write_option = name.strip_prefix(WRITE_PROPERTIES).is_some_and(|name| WriteOptions::NAMES.contains(&name));
            is_write_option
                || name.starts_with(PER_TABLE)
                || name.starts_with(COLUMN)
                || name.starts_with("iceberg.catalog.header.")
                || OPTIONS.iter().any(|key| key.name == name)
        };
        let mut problems = ForeignOption::problems(config, &[foreign::OPTIONS]);
        problems.retain(|problem| !is_own(&problem.option));
        match Self::parse(config) {
            Ok(settings) if problems.is_empty() => Ok(settings),
            parsed => Err(parsed.err().into_iter().chain(problems).collect()),
        }
    }

    pub(crate) fn of_table(&self, name: &TableName) -> &TableSettings {
        self.by_table.get(name).unwrap_or(&self.defaults)
    }

    fn parse(config: &Config) -> Checked<Self> {
        let defaults = TableSettings { id_columns: names(config, ID_COLUMNS), partition_by: terms(config, PARTITION_BY)?, route: None };
        let by_table = per_table(config, &defaults)?;
        let has_id_columns = by_table.values().chain([&defaults]).any(|table| !table.id_columns.is_empty());
        let write_properties = section(config, WRITE_PROPERTIES);
        let mut create_properties = section(config, "iceberg.tables.auto-create-props.");
        create_properties.remove("format-version");
        WriteOptions::new(&create_properties, &write_properties).map_err(about("iceberg.tables.write-props.*"))?;
        let routing = routing(config, &by_table)?;
        let replays_rollbacks = config.is(ON_ROLLBACK, "replay");
        expect(config, ON_ROLLBACK, !replays_rollbacks || !config.flag(DYNAMIC), "fail, because the tables are dynamic")?;
        let millis = |option| config.millis(option).map_err(about(option));
        let maintenance_interval = millis("iceberg.maintenance.interval-ms")?;
        Ok(Self {
            catalog: catalog_properties(config, &routing)?,
            routing,
            rules: rules(config, has_id_columns)?,
            creates_tables: config.flag("iceberg.tables.auto-create-enabled"),
            evolves_schemas: config.flag("iceberg.tables.evolve-schema-enabled"),
            stated: stated_types(config)?,
            is_only_task: config.get("tasks.max").is_none_or(|count| count == "1"),
            create_properties,
            write_properties,
            defaults,
            by_table,
            commit_interval: millis(COMMIT_INTERVAL)?,
            buffer_bytes: config.number("iceberg.buffer.bytes").map_err(about("iceberg.buffer.bytes"))?,
            maintenance_interval: config.flag("iceberg.maintenance.enabled").then_some(maintenance_interval),
            scope: config.get(SCOPE).unwrap_or_default().to_owned(),
            replaced_group: config.get(REPLACES_GROUP).unwrap_or_default().to_owned(),
            replays_rollbacks,
            tolerates_errors: config.is("errors.tolerance", "all"),
        })
    }
}

fn rules(config: &Config, has_id_columns: bool) -> Checked<Rules> {
    let cdc_field = config.get(CDC_FIELD).map(str::to_owned);
    let upserts = config.flag(UPSERT) || cdc_field.is_some();
    // Apache's sink accepts ID columns and then appends, which its users take for upserts.
    if has_id_columns && !upserts && config.get(UPSERT).is_none() {
        let message = format!("ID columns alone replace no row; set {UPSERT} to true, or to false to append anyway");
        return Err(Problem::new(UPSERT, Error::config(message)));
    }
    let is_in_row = |field: &str| field.starts_with("after.") || field.starts_with("before.");
    let can_move = upserts && cdc_field.is_none() && config.get(ROUTE_FIELD).is_some_and(is_in_row);
    expect(config, ROUTE_FIELD, !can_move, "a route that an update cannot change, such as source.table")?;
    expect(config, IGNORE_KEYS, upserts || !config.flag(IGNORE_KEYS), "false, because only upserts read keys")?;
    let time_unit = config.get(TIME_UNIT).and_then(TimeUnit::parse);
    expect(config, TIME_UNIT, time_unit.is_some(), "auto, seconds or milliseconds")?;
    let mapping = Mapping {
        ignores_case: config.flag("iceberg.tables.schema-case-insensitive"),
        replaces_nulls: config.flag("iceberg.tables.replace-null-with-default"),
        forces_optional: config.flag("iceberg.tables.schema-force-optional"),
        time_unit: time_unit.unwrap_or_default(),
    };
    let placeholder = config.string("unavailable.value.placeholder").map_err(about("unavailable.value.placeholder"))?;
    Ok(Rules { mapping, upserts, ignores_keys: config.flag(IGNORE_KEYS), cdc_field, placeholder: Placeholder::new(placeholder) })
}

fn stated_types(config: &Config) -> Checked<Stated> {
    let expected = "boolean, int, long, float, double, decimal(P, S), date, time, timestamp, timestamptz, string, uuid or binary";
    let parse = |(path, name): (String, String)| {
        let option = format!("{COLUMN}{path}");
        let kind = crate::format::schema::Kind::parse_name(&name.to_lowercase());
        Ok((path, kind.ok_or_else(|| Problem::new(&option, config.invalid(&option, expected)))?))
    };
    section(config, COLUMN).into_iter().map(parse).collect::<Checked<Vec<_>>>().map(ByInsert::by_insert)
}

fn per_table(config: &Config, defaults: &TableSettings) -> Checked<BTreeMap<TableName, TableSettings>> {
    let mut tables = BTreeMap::new();
    for option in config.iter().map(|(name, _)| name).filter(|name| name.starts_with(PER_TABLE) && config.get(name).is_some()) {
        let unknown = || {
            let expected = "iceberg.table.NAME. and id-columns, partition-by or route-regex";
            Problem::new(option, Error::config(format_args!("the option {option} is not supported: expected {expected}")))
        };
        let (name, setting) = option[PER_TABLE.len()..].rsplit_once('.').ok_or_else(unknown)?;
        let table = tables.entry(TableName::parse(name).ok_or_else(unknown)?).or_insert_with(|| defaults.clone());
        match setting {
            "id-columns" => table.id_columns = names(config, option),
            "partition-by" => table.partition_by = terms(config, option)?,
            "route-regex" => table.route = Some(config.pattern(option).map_err(about(option))?),
            "commit-branch" => expect(config, option, config.is(option, "main"), "main, the only branch that the sink writes")?,
            _ => return Err(unknown()),
        }
    }
    Ok(tables)
}

fn routing(config: &Config, by_table: &BTreeMap<TableName, TableSettings>) -> Checked<Routing> {
    let selector = match (config.get(ROUTE_FIELD), config.flag(ROUTE_BY_TOPIC)) {
        (Some(_), true) => return Err(Problem::new(ROUTE_FIELD, config.invalid(ROUTE_FIELD, "no value, because the route is the topic"))),
        (Some(field), false) => Some(Selector::Field(field.to_owned())),
        (None, true) => Some(Selector::Topic),
        (None, false) => None,
    };
    let problem = |message: String| Problem::new(TABLES, Error::config(message));
    let has_patterns = by_table.values().any(|table| table.route.is_some());
    if config.flag(DYNAMIC) {
        expect(
            config,
            TABLES,
            config.get(TABLES).is_none() && !has_patterns,
            "no tables and no route-regex, because the tables are dynamic",
        )?;
        return selector.map(Routing::Dynamic).ok_or_else(|| problem(format!("dynamic tables need {ROUTE_FIELD} or {ROUTE_BY_TOPIC}")));
    }
    let tables: Option<Vec<_>> = config.list(TABLES).into_iter().map(TableName::parse).collect();
    let mut tables = tables.ok_or_else(|| Problem::new(TABLES, config.invalid(TABLES, TableName::RULE)))?;
    tables.sort();
    tables.dedup();
    expect(config, TABLES, (1..=MAX_TABLES).contains(&tables.len()), &format!("1 to {MAX_TABLES} tables"))?;
    if let Some(other) = by_table.keys().find(|name| !tables.contains(name)) {
        return Err(problem(format!("there are options for the table {other}, which {TABLES} does not list")));
    }
    let Some(selector) = selector else {
        let needs_route = || problem(format!("a route-regex needs {ROUTE_FIELD} or {ROUTE_BY_TOPIC}"));
        return if has_patterns { Err(needs_route()) } else { Ok(Routing::All(tables)) };
    };
    let with_pattern = |name: TableName| match by_table.get(&name).and_then(|table| table.route.clone()) {
        Some(pattern) => Ok((name, pattern)),
        None => Err(problem(format!("the table {name} would get no records; set {PER_TABLE}{name}.route-regex"))),
    };
    Ok(Routing::Matching(selector, tables.into_iter().map(with_pattern).collect::<Checked<_>>()?))
}

fn catalog_properties(config: &Config, routing: &Routing) -> Checked<Properties> {
    let properties = section(config, CATALOG);
    let is_known = match properties.get("type") {
        Some(_) => (config.is(CATALOG_TYPE, "rest") || config.is(CATALOG_TYPE, "hadoop")) && !properties.contains_key("catalog-impl"),
        None => properties.contains_key("catalog-impl"),
    };
    expect(config, CATALOG_TYPE, is_known, "rest or hadoop, without catalog-impl; Glue, Nessie and Hive 4 have REST endpoints")?;
    if catalog::is_rest(&properties) {
        expect(config, TABLES, routing.tables().iter().all(|name| !name.namespace().is_empty()), "namespace.name in a REST catalog")?;
        let token_url = "iceberg.catalog.oauth2-server-uri";
        config.get(token_url).map_or(Ok(()), catalog::check_url).map_err(|error| Problem::new(token_url, error.context(token_url)))?;
    } else {
        let is_for_rest = |name: &str| {
            ["uri", "prefix", "token", "credential", "oauth2-server-uri", "scope", "audience", "resource"].contains(&name)
                || name.starts_with("rest.")
                || name.starts_with("header.")
        };
        if let Some(option) = properties.keys().find(|name| is_for_rest(name)).map(|name| format!("{CATALOG}{name}")) {
            return Err(Problem::new(&option, Error::config(format_args!("the option {option} needs {CATALOG_TYPE}=rest"))));
        }
    }
    let bucket = properties.get("warehouse").and_then(|uri| storage::split(uri).ok()?.0);
    storage::bucket_config(&properties, bucket.unwrap_or("any")).map_err(about("iceberg.catalog.s3.endpoint"))?;
    catalog::open(&properties).map_err(about(CATALOG_TYPE))?;
    Ok(properties)
}

/// The options that start with `prefix` and are set, without it.
fn section(config: &Config, prefix: &str) -> Properties {
    let section = config.section(prefix);
    section.iter().filter_map(|(name, _)| Some((name.to_owned(), section.get(name)?.to_owned()))).collect_by_insert()
}

fn names(config: &Config, option: &str) -> Vec<String> {
    config.list(option).into_iter().map(str::to_owned).collect()
}

fn terms(config: &Config, option: &str) -> Checked<Vec<Term>> {
    let expected = "columns, or year(c), month(c), day(c), hour(c), bucket(c, N) or truncate(c, N), separated by commas";
    Term::parse_list(config.get(option).unwrap_or_default()).ok_or_else(|| Problem::new(option, config.invalid(option, expected)))
}

fn expect(config: &Config, option: &str, holds: bool, expected: &str) -> Checked<()> {
    if holds { Ok(()) } else { Err(Problem::new(option, config.invalid(option, expected))) }
}

fn about(option: &str) -> impl Fn(Error) -> Problem {
    move |error| Problem::new(option, error)
}
