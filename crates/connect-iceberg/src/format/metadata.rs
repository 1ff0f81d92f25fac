//! The metadata file of a table, and the updates that a commit applies to it.

use std::collections::{BTreeMap, HashMap};
use std::str::FromStr;
use std::sync::Arc;

use milena_connect_api::{Error, Json, Result, json};
use serde::{Deserialize, Serialize};

use super::malformed;
use super::partition::{FIRST_FIELD_ID, Partitioner, Spec};
use super::schema::Schema;

pub(crate) const MAIN: &str = "main";

pub(crate) type Properties = BTreeMap<String, String>;

/// The parts of the metadata that the sink reads.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Metadata {
    pub(crate) table_uuid: String,
    pub(crate) location: String,
    pub(crate) last_sequence_number: i64,
    pub(crate) last_updated_ms: i64,
    pub(crate) last_column_id: i32,
    schemas: Vec<Json>,
    current_schema_id: i32,
    pub(crate) partition_specs: Vec<Spec>,
    pub(crate) default_spec_id: i32,
    #[serde(default)]
    sort_orders: Vec<Json>,
    #[serde(default)]
    pub(crate) properties: Properties,
    #[serde(default)]
    current_snapshot_id: Option<i64>,
    #[serde(default)]
    pub(crate) snapshots: Vec<Snapshot>,
    #[serde(default)]
    pub(crate) refs: BTreeMap<String, Reference>,
    /// The current one.
    #[serde(skip)]
    pub(crate) schema: Arc<Schema>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Snapshot {
    pub(crate) snapshot_id: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) parent_snapshot_id: Option<i64>,
    #[serde(default)]
    pub(crate) sequence_number: i64,
    pub(crate) timestamp_ms: i64,
    pub(crate) manifest_list: String,
    #[serde(default)]
    pub(crate) summary: Properties,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) schema_id: Option<i32>,
}

/// A branch or a tag.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Reference {
    pub(crate) snapshot_id: i64,
    #[serde(rename = "type")]
    pub(crate) kind: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) min_snapshots_to_keep: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) max_snapshot_age_ms: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    max_ref_age_ms: Option<i64>,
}

/// What a new table starts with.
pub(crate) struct Definition {
    pub(crate) schema: Schema,
    pub(crate) spec: Spec,
    pub(crate) properties: Properties,
}

/// One commit.
#[derive(Debug)]
pub(crate) enum Update {
    /// Makes it the current schema.
    Schema(Schema),
    /// Makes it the head of `main`, and sets the properties.
    Snapshot(Snapshot, Properties),
    /// Both at once, for a snapshot whose files have that schema.
    Migration(Schema, Snapshot, Properties),
    RemoveSnapshots(Vec<i64>),
    Properties(Properties),
}

impl Metadata {
    pub(crate) fn parse(json: &Json) -> Result<Self> {
        let version = &json["format-version"];
        if *version != 2 {
            let remedy = if *version == 1 { "; set its property format-version to 2" } else { "" };
            return Err(Error::failed(format_args!("the table has format version {version}, but the sink writes only version 2{remedy}")));
        }
        let mut metadata = Self::deserialize(json).map_err(malformed)?;
        let current = metadata.schemas.iter().find(|schema| schema["schema-id"] == metadata.current_schema_id);
        metadata.schema = Arc::new(Schema::parse(current.ok_or_else(|| malformed("the current schema is missing"))?)?);
        metadata.location.truncate(metadata.location.trim_end_matches('/').len());
        if metadata.head_id().is_some() && metadata.head().is_none() {
            return Err(malformed("the current snapshot is missing"));
        }
        Ok(metadata)
    }

    pub(crate) fn head_id(&self) -> Option<i64> {
        self.refs.get(MAIN).map(|main| main.snapshot_id).or(self.current_snapshot_id.filter(|id| *id != -1))
    }

    pub(crate) fn head(&self) -> Option<&Snapshot> {
        self.snapshot(self.head_id()?)
    }

    /// Also true if the current snapshot does not say how many it has.
    pub(crate) fn has_rows(&self) -> bool {
        self.head().is_some_and(|head| head.summary.get("total-records").is_none_or(|total| total != "0"))
    }

    /// The schema with which the current snapshot was written, if that is known.
    pub(crate) fn head_schema(&self) -> Result<Option<Schema>> {
        let id = self.head().and_then(|head| head.schema_id);
        id.and_then(|id| self.schemas.iter().find(|schema| schema["schema-id"] == id)).map(Schema::parse).transpose()
    }

    pub(crate) fn snapshot(&self, id: i64) -> Option<&Snapshot> {
        self.snapshots.iter().rfind(|snapshot| snapshot.snapshot_id == id)
    }

    /// The snapshot `id` and its ancestors that have not expired, newest first.
    pub(crate) fn ancestry(&self, id: Option<i64>) -> impl Iterator<Item = &Snapshot> {
        // Removing each one ends a cycle.
        let mut by_id = HashMap::<_, _>::from_iter(self.snapshots.iter().map(|snapshot| (snapshot.snapshot_id, snapshot)));
        let first = id.and_then(|id| by_id.remove(&id));
        std::iter::successors(first, move |snapshot| by_id.remove(&snapshot.parent_snapshot_id?))
    }

    pub(crate) fn partitioner(&self, spec_id: i32) -> Result<Partitioner> {
        let spec = self.partition_specs.iter().find(|spec| spec.spec_id == spec_id);
        // The column of an earlier spec may have been dropped.
        let in_earlier_schema = |id| self.schemas.iter().rev().find_map(|json| Some(Schema::parse(json).ok()?.field(id)?.kind.clone()));
        let kind_of = |id| self.schema.field(id).map(|field| field.kind.clone()).or_else(|| in_earlier_schema(id));
        Partitioner::new(spec.ok_or_else(|| malformed(format_args!("the partition spec {spec_id} is missing")))?, kind_of)
    }

    /// The columns that a partition spec or a sort order refers to.
    pub(crate) fn source_columns(&self) -> Vec<i32> {
        let sort_fields = self.sort_orders.iter().flat_map(|order| order["fields"].as_array()).flatten();
        let sorted = sort_fields.filter_map(|field| i32::try_from(field["source-id"].as_i64()?).ok());
        self.partition_specs.iter().flat_map(|spec| &spec.fields).map(|field| field.source_id).chain(sorted).collect()
    }

    /// The value of a table property, or `default` if it is not set.
    pub(crate) fn property<T: FromStr>(&self, name: &str, default: T) -> Result<T> {
        let Some(text) = self.properties.get(name) else { return Ok(default) };
        let invalid = |_| Error::failed(format_args!("the table property {name} has the invalid value {text:?}"));
        text.trim().to_lowercase().parse().map_err(invalid)
    }

    /// The ID that `schema` has once it is the current one. Catalogs reuse the ID of an equal schema that the table had before.
    pub(crate) fn schema_id_for(&self, schema: &Schema) -> i32 {
        let highest = self.schemas.iter().filter_map(|known| i32::try_from(known["schema-id"].as_i64()?).ok()).max();
        self.equal_schema_id(schema).unwrap_or(highest.unwrap_or(0).saturating_add(1))
    }

    fn equal_schema_id(&self, schema: &Schema) -> Option<i32> {
        let mut known = self.schemas.iter().filter_map(|json| Schema::parse(json).ok());
        known.find(|known| known.fields == schema.fields && known.identifiers == schema.identifiers).map(|known| known.id)
    }

    /// The JSON of `schema` with its ID, unless the table has an equal one.
    fn schema_to_add(&self, schema: &Schema) -> Option<Json> {
        self.equal_schema_id(schema).is_none().then(|| Schema { id: self.schema_id_for(schema), ..schema.clone() }.to_json())
    }

    /// The reference `main` at `snapshot_id`, with the retention that it has now.
    fn main_at(&self, snapshot_id: i64) -> Json {
        match self.refs.get(MAIN) {
            Some(main) => json!(Reference { snapshot_id, ..main.clone() }),
            None => json!({ "snapshot-id": snapshot_id, "type": "branch" }),
        }
    }
}

impl Definition {
    /// The first metadata file.
    pub(crate) fn to_json(&self, location: &str, uuid: &str, now: i64) -> Json {
        json!({
            "format-version": 2,
            "table-uuid": uuid,
            "location": location,
            "last-sequence-number": 0,
            "last-updated-ms": now,
            "last-column-id": self.schema.highest_id(),
            "current-schema-id": self.schema.id,
            "schemas": [self.schema.to_json()],
            "default-spec-id": self.spec.spec_id,
            "partition-specs": [self.spec],
            "last-partition-id": self.spec.fields.last().map_or(FIRST_FIELD_ID - 1, |field| field.field_id),
            "default-sort-order-id": 0,
            "sort-orders": [{ "order-id": 0, "fields": [] }],
            "properties": self.properties,
            "current-snapshot-id": -1,
            "refs": {},
            "snapshots": [],
            "snapshot-log": [],
            "metadata-log": [],
        })
    }
}

impl Update {
    /// Changes `json`, which `base` was parsed from. The members that the sink does not know stay as they are.
    pub(crate) fn apply(&self, base: &Metadata, json: &mut Json) {
        match self {
            Self::Schema(schema) => {
                json["current-schema-id"] = base.schema_id_for(schema).into();
                json["last-column-id"] = schema.highest_id().max(base.last_column_id).into();
                list(json, "schemas").extend(base.schema_to_add(schema));
            }
            Self::Migration(schema, snapshot, properties) => {
                Self::Schema(schema.clone()).apply(base, json);
                Self::Snapshot(snapshot.clone(), properties.clone()).apply(base, json);
            }
            Self::Snapshot(snapshot, properties) => {
                list(json, "snapshots").push(json!(snapshot));
                list(json, "snapshot-log").push(json!({ "timestamp-ms": snapshot.timestamp_ms, "snapshot-id": snapshot.snapshot_id }));
                json["last-sequence-number"] = snapshot.sequence_number.into();
                json["current-snapshot-id"] = snapshot.snapshot_id.into();
                json["refs"][MAIN] = base.main_at(snapshot.snapshot_id);
                Self::Properties(properties.clone()).apply(base, json);
            }
            Self::Properties(properties) => {
                for (name, value) in properties {
                    json["properties"][name] = value.as_str().into();
                }
            }
            Self::RemoveSnapshots(ids) => {
                let is_removed = |entry: &Json| entry["snapshot-id"].as_i64().is_some_and(|id| ids.contains(&id));
                for name in ["snapshots", "statistics", "partition-statistics"] {
                    list(json, name).retain(|entry| !is_removed(entry));
                }
                // A gap in the log would make a query by time find an earlier snapshot instead of failing.
                let log = list(json, "snapshot-log");
                log.drain(..log.iter().rposition(is_removed).map_or(0, |last| last + 1));
            }
        }
    }

    /// The body of a REST catalog's commit request, which fails unless the table is still as in `base`.
    pub(crate) fn to_request(&self, base: &Metadata) -> Json {
        let at =
            |name: &str, snapshot_id: Option<i64>| json!({ "type": "assert-ref-snapshot-id", "ref": name, "snapshot-id": snapshot_id });
        let mut requirements = vec![json!({ "type": "assert-table-uuid", "uuid": base.table_uuid })];
        let mut updates = Vec::new();
        match self {
            Self::Schema(schema) => {
                requirements.push(json!({ "type": "assert-current-schema-id", "current-schema-id": base.current_schema_id }));
                requirements.push(json!({ "type": "assert-last-assigned-field-id", "last-assigned-field-id": base.last_column_id }));
                let last_column_id = schema.highest_id().max(base.last_column_id);
                let added = base.schema_to_add(schema);
                updates.extend(added.map(|added| json!({ "action": "add-schema", "schema": added, "last-column-id": last_column_id })));
                // -1 stands for the schema that this request adds.
                updates.push(json!({ "action": "set-current-schema", "schema-id": base.equal_schema_id(schema).unwrap_or(-1) }));
            }
            Self::Migration(schema, snapshot, properties) => {
                for part in [Self::Schema(schema.clone()), Self::Snapshot(snapshot.clone(), properties.clone())] {
                    let mut request = part.to_request(base);
                    requirements.extend(list(&mut request, "requirements").drain(1..));
                    updates.append(list(&mut request, "updates"));
                }
            }
            Self::Snapshot(snapshot, properties) => {
                requirements.push(at(MAIN, base.head_id()));
                let mut main = base.main_at(snapshot.snapshot_id);
                main["action"] = "set-snapshot-ref".into();
                main["ref-name"] = MAIN.into();
                updates.extend([json!({ "action": "add-snapshot", "snapshot": snapshot }), main]);
                updates.extend((!properties.is_empty()).then(|| json!({ "action": "set-properties", "updates": properties })));
            }
            Self::Properties(properties) => {
                requirements.push(at(MAIN, base.head_id()));
                updates.push(json!({ "action": "set-properties", "updates": properties }));
            }
            Self::RemoveSnapshots(ids) => {
                requirements.extend(base.refs.iter().map(|(name, reference)| at(name, Some(reference.snapshot_id))));
                // Some versions of the Java library accept only one ID in each update.
                updates.extend(ids.iter().map(|id| json!({ "action": "remove-snapshots", "snapshot-ids": [id] })));
            }
        }
        json!({ "requirements": requirements, "updates": updates })
    }
}

/// The array `name` of the object `json`, which it creates if necessary.
pub(crate) fn list<'a>(json: &'a mut Json, name: &str) -> &'a mut Vec<Json> {
    if !json[name].is_array() {
        json[name] = json!([]);
    }
    json[name].as_array_mut().expect("it was made an array")
}
