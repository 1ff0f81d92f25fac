//! Runs `cases` over the broker's API table. An API without a case fails here.

use milena_protocol::api::{info, request_header_version, response_header_version};
use milena_protocol::enums::AclResourceType;
use milena_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use milena_protocol::messages::request_header::RequestHeader;
use milena_protocol::messages::response_header::ResponseHeader;
use milena_protocol::{AnyRequest, AnyResponse, ApiKey, Cursor, Encoder};
use milena_requests::api::{self, Permission};
use milena_testkit::client::CallError;
use milena_testkit::{Client, simulate};

use super::cases::{self, Case, Expected};
use super::{GROUP, Secured, errors, every};

#[test]
fn a_client_without_acls_is_refused_by_every_api_and_changes_nothing() {
    simulate(1, async {
        let mut secured = Secured::single_node().await;
        let before = state(&mut secured).await;
        let (mut at_broker, mut at_controller) = (secured.user().await, secured.user_at(secured.cluster.controller_address(1)).await);
        for (key, permission) in api::permissions() {
            let mut clients = vec![];
            clients.extend(info(key).broker.then_some(&mut at_broker));
            // Controllers serve no Fetch. Their DescribeCluster has a test of its own.
            clients.extend((info(key).controller && !matches!(key, ApiKey::Fetch | ApiKey::DescribeCluster)).then_some(&mut at_controller));
            for (client, version) in clients.iter().flat_map(|client| versions(key).map(move |version| (client, version))) {
                for (request, expected) in cases_of(key, version, &secured) {
                    assert_eq!(
                        permission == Permission::Open,
                        matches!(expected, Expected::Served),
                        "{key}: the table and the case disagree"
                    );
                    assert_refused(&call(client, &request, version).await.unwrap(), expected, &format!("{key} v{version}"));
                }
            }
            assert_eq!(state(&mut secured).await, before, "{key}");
        }
    });
}

/// This also shows that the cases are refused for the lack of that permission, and for no other reason.
#[test]
fn the_permission_in_the_table_suffices_for_every_api() {
    for (key, permission) in api::permissions() {
        let needed = match permission {
            Permission::Cluster(operation) => vec![(operation, AclResourceType::Cluster)],
            Permission::Each(needed) => needed.to_vec(),
            _ => continue,
        };
        simulate(2, async {
            let mut secured = Secured::single_node().await;
            for (operation, kind) in needed {
                secured.allow(operation, kind, every(kind)).await;
            }
            let client = if info(key).broker { secured.user().await } else { secured.user_at(secured.cluster.controller_address(1)).await };
            let version = info(key).accepts.1;
            for (request, expected) in cases_of(key, version, &secured) {
                let response = call(&client, &request, version).await.unwrap();
                assert!(!is_denied(&response), "{key}: {response:?}");
                if let Expected::Omits(text) = expected {
                    assert!(format!("{response:?}").contains(text), "{key}: {response:?}");
                }
            }
        });
    }
}

fn versions(key: ApiKey) -> std::ops::RangeInclusive<i16> {
    info(key).accepts.0..=info(key).accepts.1
}

fn cases_of(key: ApiKey, version: i16, secured: &Secured) -> Vec<Case> {
    let cases = cases::of(key, version, secured.topic_id);
    assert!(!cases.is_empty(), "{key} is served and has no case in authorization/cases.rs");
    cases
}

fn assert_refused(response: &AnyResponse, expected: Expected, what: &str) {
    let found = errors(response);
    let is_right = match expected {
        Expected::Error(error) => !found.is_empty() && found.iter().all(|found| *found == error),
        Expected::Omits(text) => found.is_empty() && !format!("{response:?}").contains(text),
        Expected::Served => !is_denied(response),
    };
    assert!(is_right, "{what}: expected {expected:?}, found {response:?}");
}

fn is_denied(response: &AnyResponse) -> bool {
    errors(response).iter().any(|error| format!("{error:?}").ends_with("AuthorizationFailed"))
}

/// The metadata offset, the ends of every log (the internal ones too), and the group's members.
pub(super) async fn state(secured: &mut Secured) -> String {
    let group = secured.admin.call(&DescribeGroupsRequest { groups: vec![GROUP.to_owned()], ..Default::default() }, 5).await.unwrap();
    let stored = secured.cluster.inspect(1, |server| {
        let (broker, hosted) = (server.broker(), server.broker().replicas.partitions.hosted());
        let logs = hosted.topics().flat_map(|topic| topic.partitions().map(|log| (topic.name.clone(), log.log_start(), log.log_end())));
        (broker.node.image().offset(), logs.collect::<Vec<_>>())
    });
    format!("{:?} {group:?}", stored.unwrap())
}

pub(super) async fn call(client: &Client, request: &AnyRequest, version: i16) -> Result<AnyResponse, CallError> {
    let (key, mut frame) = (request.key(), Encoder::new());
    let header = RequestHeader { request_api_key: key.code(), request_api_version: version, ..Default::default() };
    header.encode(&mut frame, request_header_version(key, version))?;
    request.encode(&mut frame, version)?;
    client.send_bytes(&[&u32::try_from(frame.buf.len()).unwrap().to_be_bytes()[..], &frame.buf].concat()).await?;
    let response = client.receive_frame().await?;
    let mut cursor = Cursor::of_bytes(&response);
    ResponseHeader::decode(&mut cursor, response_header_version(key, version))?;
    Ok(AnyResponse::decode(key, version, &mut cursor)?)
}
