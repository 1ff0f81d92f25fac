//! A mock REST catalog with OAuth, whose commits can fail before or after they are applied. It has the published rules of real ones.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use milena_connect_api::support::properties;
use milena_connect_api::{ErrorKind, Json, json};

use super::{Group, Lake, assert_fails, records};
use crate::format::metadata::{Definition, Metadata, Update};
use crate::format::schema::Schema;
use crate::storage::bucket_config;

const TABLES: &str = "/v1/a%20b/namespaces/db/tables";

#[derive(Default)]
struct Mock {
    location: String,
    metadata: Option<Json>,
    /// The valid token, and how many have been issued.
    token: Option<String>,
    tokens: usize,
    /// For each of the next commits, whether it is applied, and the status of its response. 0 closes the connection.
    faults: VecDeque<(bool, u16)>,
    /// The last commit that was not applied.
    delayed: Option<Json>,
    commits: usize,
    /// The URI with which its configuration overrides the client's, as Nessie's does.
    uri: Option<String>,
    /// The `config` of each loaded table.
    table_config: Json,
    /// The properties of the last request to create the table.
    requested_properties: Json,
}

impl Mock {
    fn respond(&mut self, target: &str, token: Option<&str>, body: &str) -> (u16, Json) {
        let error = |status, message: &str| (status, json!({ "error": { "message": message } }));
        if target == "POST /v1/oauth/tokens" {
            if body != "grant_type=client_credentials&client_id=sink&client_secret=a%3Ab&scope=catalog" {
                return (401, json!({ "error": "invalid_client" }));
            }
            self.tokens += 1;
            return (200, json!({ "access_token": self.token.insert(format!("t{}", self.tokens)), "expires_in": 3600 }));
        }
        if token.is_none() || token != self.token.as_deref() {
            return error(401, "bad token");
        }
        let body: Json = serde_json::from_str(body).unwrap_or_default();
        match target.split_once(TABLES) {
            None if target.contains("/v1/config?warehouse=") => return (200, json!({ "overrides": { "prefix": "a b", "uri": self.uri } })),
            _ if target.contains(" /main/") => return (404, Json::Null),
            None if target.starts_with("GET ") => return (200, json!({ "properties": { "location": "s3://bucket/db/" } })),
            None => return error(409, "the namespace exists"),
            Some(("POST ", "")) if body["stage-create"] != false => return error(400, "stage-create is required"),
            Some(("POST ", "")) if body["location"] != "s3://bucket/db/t" => return error(400, "a location is required"),
            // As Lakekeeper does.
            Some(("POST ", "")) if body["properties"]["write.data.path"].is_string() => return error(409, "write.data.path is reserved"),
            Some(("POST ", "")) => {
                self.requested_properties = body["properties"].clone();
                let definition = Definition {
                    schema: Schema::parse(&body["schema"]).unwrap(),
                    spec: Default::default(),
                    properties: Default::default(),
                };
                self.metadata = Some(definition.to_json(&self.location, "uuid", 0));
            }
            Some(("POST ", "/t")) => {
                self.commits += 1;
                let (is_applied, status) = self.faults.pop_front().unwrap_or((true, 200));
                if !is_applied {
                    self.delayed = Some(body);
                } else if !self.commit(&body) {
                    return error(409, "the table has changed");
                }
                if status != 200 {
                    return error(status, "injected");
                }
            }
            Some(_) => {}
        }
        let loaded = |metadata| (200, json!({ "metadata": metadata, "config": self.table_config }));
        self.metadata.as_ref().map_or_else(|| error(404, "no such table"), loaded)
    }

    fn commit(&mut self, request: &Json) -> bool {
        let json = self.metadata.as_mut().unwrap();
        let base = Metadata::parse(json).unwrap();
        let snapshot = serde_json::from_value(request["updates"][0]["snapshot"].clone()).unwrap();
        let properties = serde_json::from_value(request["updates"][2]["updates"].clone()).unwrap();
        let holds = request["requirements"][1] == json!({ "type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": base.head_id() });
        if holds {
            Update::Snapshot(snapshot, properties).apply(&base, json);
        }
        holds
    }
}

fn serve(mock: &Mutex<Mock>, mut stream: TcpStream) {
    let mut reader = BufReader::new(&stream);
    let head = Vec::from_iter(reader.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()));
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
    let mut body = String::new();
    reader.take(header("content-length: ").map_or(0, |length| length.parse().unwrap())).read_to_string(&mut body).unwrap();
    let (status, body) = mock.lock().unwrap().respond(head[0].trim_end_matches(" HTTP/1.1"), header("authorization: Bearer "), &body);
    if status != 0 {
        let body = body.to_string();
        write!(stream, "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
    }
}

fn lake_with_mock() -> (Lake, Arc<Mutex<Mock>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let uri = format!("http://{}", listener.local_addr().unwrap());
    let lake = Lake::new(&[("iceberg.catalog.type", "rest"), ("iceberg.catalog.uri", &uri), ("iceberg.catalog.credential", "sink:a:b")]);
    let mock = Arc::new(Mutex::new(Mock { location: lake.path("").display().to_string(), ..Mock::default() }));
    let shared = mock.clone();
    std::thread::spawn(move || listener.incoming().for_each(|stream| serve(&shared, stream.unwrap())));
    (lake, mock)
}

#[tokio::test]
async fn a_commit_without_a_clear_response_is_resolved_by_reading() {
    let (lake, mock) = lake_with_mock();
    let mut runner = lake.start(&Group::new()).await.unwrap();
    // A proxy that repeats a request can turn its success into a conflict.
    for (fault, id) in [(true, 500), (true, 0), (true, 409)].into_iter().zip(0..) {
        mock.lock().unwrap().faults.push_back(fault);
        runner.put(&records(id, [json!({ "id": id })])).await.unwrap();
        runner.commit().await.unwrap();
    }
    assert_eq!(mock.lock().unwrap().commits, 3);

    mock.lock().unwrap().faults.push_back((false, 504));
    let last = records(3, [json!({ "id": 3 })]);
    runner.put(&last).await.unwrap();
    assert_eq!(runner.commit().await.unwrap_err().kind(), ErrorKind::Retriable);
    let mut next = lake.start(&Group::new()).await.unwrap();
    next.put(&last).await.unwrap();
    let delayed = mock.lock().unwrap().delayed.take().unwrap();
    assert!(mock.lock().unwrap().commit(&delayed));
    assert_fails(next.commit().await, "another task has committed records of in-0");
    assert_eq!(mock.lock().unwrap().commits, 4);
    assert_eq!(lake.rows().await, Vec::from_iter((0..4).map(|id| json!({ "id": id }))));
}

#[tokio::test]
async fn a_refused_token_is_fetched_again_and_a_wrong_secret_fails() {
    let (mut lake, mock) = lake_with_mock();
    let mut runner = lake.start(&Group::new()).await.unwrap();
    runner.put(&records(0, [json!({ "id": 1 })])).await.unwrap();
    mock.lock().unwrap().token = None;
    runner.commit().await.unwrap();
    assert_eq!(mock.lock().unwrap().tokens, 2);

    lake.set("iceberg.catalog.credential", "sink:wrong");
    assert_fails(lake.start(&Group::new()).await, "cannot get an OAuth token: 401 Unauthorized \"invalid_client\"");
    lake.set("iceberg.catalog.credential", "");
    lake.set("iceberg.catalog.token", "t2");
    assert_eq!(lake.rows().await.len(), 1);
}

#[tokio::test]
async fn the_catalog_can_override_its_uri_but_not_its_server() {
    for is_same_server in [true, false] {
        let (mut lake, mock) = lake_with_mock();
        let base = lake.config().string("iceberg.catalog.uri").unwrap().to_owned();
        lake.set("iceberg.catalog.oauth2-server-uri", &format!("{base}/v1/oauth/tokens"));
        // The other mock would refuse the token, which it has not issued.
        let (other, _) = lake_with_mock();
        let elsewhere = other.config().string("iceberg.catalog.uri").unwrap().to_owned();
        mock.lock().unwrap().uri = Some(if is_same_server { format!("{base}/") } else { elsewhere });
        if is_same_server {
            lake.set("iceberg.catalog.uri", &format!("{base}/main"));
        }
        lake.write(&records(0, [json!({ "id": 1 })])).await;
        assert_eq!(mock.lock().unwrap().commits, 1);
    }
}

#[tokio::test]
async fn a_table_bucket_keeps_its_own_expiry() {
    for (service, has_property) in [("glue", true), ("s3tables", false)] {
        let (mut lake, mock) = lake_with_mock();
        lake.set("iceberg.catalog.rest.signing-name", service);
        lake.write(&records(0, [json!({ "id": 1 })])).await;
        assert_eq!(mock.lock().unwrap().requested_properties["history.expire.max-snapshot-age-ms"].is_string(), has_property);
    }
}

#[tokio::test]
async fn a_refused_property_is_reported_in_the_catalogs_words() {
    let (mut lake, _) = lake_with_mock();
    lake.set("iceberg.tables.auto-create-props.write.data.path", "s3://bucket/data");
    let mut runner = lake.start(&Group::new()).await.unwrap();
    assert_fails(runner.put(&records(0, [json!({ "id": 1 })])).await, "write.data.path is reserved");
}

#[tokio::test]
async fn remote_signing_is_refused_with_remedies_that_work() {
    for (option, value) in [("iceberg.catalog.s3.remote-signing-enabled", "false"), ("iceberg.catalog.s3.access-key-id", "key")] {
        let (mut lake, mock) = lake_with_mock();
        mock.lock().unwrap().table_config = json!({ "s3.remote-signing-enabled": "true" });
        assert_fails(lake.start(&Group::new()).await.unwrap().put(&records(0, [json!({ "id": 1 })])).await, option);
        lake.set(option, value);
        lake.set("iceberg.catalog.s3.secret-access-key", if value == "key" { "secret" } else { "" });
        lake.write(&records(0, [json!({ "id": 1 })])).await;
        assert_eq!(lake.rows().await.len(), 1);
    }
}

/// The credentials of the first load have expired by the time of the commit.
#[tokio::test]
async fn a_commit_loads_the_table_before_it_stores_a_file() {
    let (lake, mock) = lake_with_mock();
    let mut runner = lake.start(&Group::new()).await.unwrap();
    runner.put(&records(0, [json!({ "id": 1 })])).await.unwrap();
    // These settings make the load fail, so any file would be from before it.
    mock.lock().unwrap().table_config = json!({ "s3.remote-signing-enabled": "true" });
    assert_fails(runner.commit().await, "remote signing");
    assert!(!lake.path("data").exists());
}

#[tokio::test]
async fn a_full_buffer_loads_the_table_before_it_stores_a_file() {
    let (mut lake, mock) = lake_with_mock();
    lake.set("iceberg.buffer.bytes", "1000000");
    let mut runner = lake.start(&Group::new()).await.unwrap();
    runner.put(&records(0, [json!({ "id": 0, "text": "" })])).await.unwrap();
    mock.lock().unwrap().table_config = json!({ "s3.remote-signing-enabled": "true" });
    runner.put(&records(1, [json!({ "id": 1, "text": "a small record causes no load" })])).await.unwrap();
    let text = || String::from_iter(std::iter::repeat_with(fastrand::alphanumeric).take(20_000));
    assert_fails(runner.put(&records(2, (2..102).map(|id| json!({ "id": id, "text": text() })))).await, "remote signing");
    assert!(!lake.path("data").exists());
}

#[test]
fn a_schema_that_the_table_had_before_is_not_added_again() {
    let field = |id: i32| json!({ "id": id, "name": format!("c{id}"), "required": true, "type": "int" });
    let schema = |ids: &[i32], keys: [i32; 2]| {
        let fields = Vec::from_iter(ids.iter().copied().map(field));
        Schema::parse(&json!({ "schema-id": 0, "identifier-field-ids": keys, "fields": fields })).unwrap()
    };
    let definition = Definition { schema: schema(&[2, 17], [2, 17]), spec: Default::default(), properties: Default::default() };
    let mut json = definition.to_json("location", "uuid", 0);
    json["schemas"][0]["identifier-field-ids"] = json!([17, 2]);
    let first = Metadata::parse(&json).unwrap();
    assert_eq!(*first.schema, definition.schema);

    let extension = Update::Schema(schema(&[2, 17, 18], [2, 17]));
    assert_eq!(extension.to_request(&first)["updates"][0]["schema"]["schema-id"], 1);
    extension.apply(&first, &mut json);
    let second = Metadata::parse(&json).unwrap();
    let reversal = Update::Schema(definition.schema);
    assert_eq!(reversal.to_request(&second)["updates"], json!([{ "action": "set-current-schema", "schema-id": 0 }]));
    reversal.apply(&second, &mut json);
    assert_eq!(json["current-schema-id"], 0);
    assert_eq!(json["schemas"].as_array().unwrap().len(), 2);
}

#[test]
fn an_endpoint_has_the_bucket_in_its_path_whatever_the_catalog_sends() {
    let sent = properties(&[("s3.endpoint", "http://127.0.0.1:9/"), ("s3.path-style-access", "false")]);
    assert_eq!(bucket_config(&sent, "lake").unwrap().get("store.url"), Some("http://127.0.0.1:9"));
}
