//! The object store sink on a worker, against a minimal S3 on loopback. `tests/connect/run` adds kills and a real store.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use milena_client::ProducerRecord;

use crate::fixture::{Scene, eventually, get};

#[derive(Default)]
struct Bucket {
    /// The text and the requested encryption, by path.
    objects: BTreeMap<String, (String, String)>,
    /// While set, an upload is stored but answered with an error.
    drops_responses: bool,
}

async fn serve(State(bucket): State<Arc<Mutex<Bucket>>>, method: Method, uri: Uri, headers: HeaderMap, body: String) -> Response {
    let (mut bucket, path) = (bucket.lock().unwrap(), uri.path().replace("%2B", "+").replace("%3D", "="));
    let head = [("etag", "\"1\""), ("last-modified", "Thu, 01 Jan 1970 00:00:00 GMT")];
    match bucket.objects.get(&path) {
        _ if uri.query().is_some() => "<ListBucketResult></ListBucketResult>".into_response(),
        _ if method == Method::GET && bucket.drops_responses => StatusCode::SERVICE_UNAVAILABLE.into_response(),
        Some((text, _)) if method == Method::GET => (head, text.clone()).into_response(),
        Some(_) if headers.contains_key("if-none-match") => StatusCode::PRECONDITION_FAILED.into_response(),
        _ => {
            bucket.objects.insert(path, (body, headers["x-amz-server-side-encryption"].to_str().unwrap().to_owned()));
            (if bucket.drops_responses { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK }, head).into_response()
        }
    }
}

#[tokio::test]
async fn an_unavailable_store_is_retried_until_each_record_is_stored_once() {
    let bucket = Arc::new(Mutex::new(Bucket { drops_responses: true, ..Bucket::default() }));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, routes) = (listener.local_addr().unwrap(), axum::Router::new().fallback(serve).with_state(bucket.clone()));
    tokio::spawn(async { axum::serve(listener, routes).await });

    let scene = Scene::new();
    let worker = scene.standalone("value.converter=Json value.converter.schemas.enable=false").await;
    let values = [r#"{"t":0}"#, "{ \"t\":\n86400000 }", r#"{"t":2}"#, r#"{"t":3}"#];
    scene.cluster.send(values.map(|value| ProducerRecord::new(&scene.id).value(value))).await;
    let sink = format!(
        "name={{id}} connector.class=S3Sink topics={{id}} store.url=http://{address} s3.bucket.name=lake aws.access.key.id=id \
         aws.secret.access.key=hunter2 s3.ssea.name=AES256 partitioner.class=DailyPartitioner flush.size=3 s3.retry.backoff.ms=1 \
         timestamp.extractor=RecordField timestamp.field=t \
         rotate.schedule.interval.ms=-1 errors.restart.max.attempts=1 errors.restart.backoff.ms=1 errors.restart.backoff.max.ms=50"
    );
    scene.put(&worker, &sink).await;
    let (path, group) = (scene.expand("/connectors/{id}/status"), scene.expand("connect-{id}"));
    let is_retried = |status: &String| status.contains("automatic restart") && !status.contains("restart 1 ");
    let status = eventually(async || get(&worker, &path).await.to_string(), is_retried).await;
    assert!(status.contains("503") && !status.contains("hunter2"), "{status}");
    assert_eq!(scene.cluster.group_offsets(&group).await, [0; 0]);

    bucket.lock().unwrap().drops_responses = false;
    eventually(async || scene.cluster.group_offsets(&group).await, |offsets| *offsets == [3]).await;
    worker.stop().await;
    assert_eq!(scene.cluster.group_offsets(&group).await, [4]);
    let expected = [(1, 0, &[0, 2][..]), (1, 3, &[3]), (2, 1, &[86_400_000])].map(|(day, offset, times)| {
        let path = format!("/lake/topics/{{id}}/year=1970/month=01/day=0{day}/{{id}}+0+000000000{offset}.json");
        (scene.expand(&path), (times.iter().map(|time| format!("{{\"t\":{time}}}\n")).collect(), "AES256".to_owned()))
    });
    assert_eq!(bucket.lock().unwrap().objects, expected.into());
}

#[tokio::test]
async fn the_records_before_a_rejected_one_are_stored_and_committed() {
    let scene = Scene::new();
    let worker = scene.standalone("").await;
    let values = [Some("a"), None, Some("c")];
    scene.cluster.send(values.map(|value| value.into_iter().fold(ProducerRecord::new(&scene.id), ProducerRecord::value))).await;
    let sink =
        "name={id} connector.class=S3Sink topics={id} store.url=file://{dir} errors.restart.max.attempts=1 errors.restart.backoff.ms=1";
    scene.put(&worker, sink).await;
    let path = scene.expand("/connectors/{id}/status");
    let failed = eventually(async || get(&worker, &path).await.to_string(), |status| status.contains("is used up")).await;
    assert!(failed.contains("offset 1 of") && failed.contains("behavior.on.null.values"), "{failed}");
    assert_eq!(scene.cluster.group_offsets(&scene.expand("connect-{id}")).await, [1]);
    let objects = std::fs::read_dir(scene.expand("{dir}/topics/{id}/partition=0")).unwrap();
    assert_eq!(Vec::from_iter(objects.map(|entry| std::fs::read_to_string(entry.unwrap().path()).unwrap())), ["\"a\"\n"]);
}
