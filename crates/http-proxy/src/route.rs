//! The table of routes.

use milena_client::admin::AclOperation;
use percent_encoding::percent_decode_str;

use crate::failure::{Code, Result};

pub(crate) const OPENAPI: &str = include_str!("../openapi.json");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Root,
    Health,
    Metrics,
    OpenApi,
    Clusters,
    Describe(Description),
    Produce,
    ProduceV3,
    Webhook,
    CreateInstance,
    Instance(InstanceOperation),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Description {
    Brokers,
    Topics,
    Topic,
    Partitions,
    Partition,
    Offsets,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InstanceOperation {
    Delete,
    Subscribe,
    Subscription,
    Unsubscribe,
    Assign,
    Assignment,
    Fetch,
    Commit,
    Committed,
    Seek,
    SeekToBeginning,
    SeekToEnd,
}

impl Operation {
    pub(crate) fn produces(self) -> bool {
        matches!(self, Self::Produce | Self::ProduceV3 | Self::Webhook)
    }

    /// What it needs on the topic in its path.
    pub(crate) fn on_topic(self) -> Option<AclOperation> {
        match self {
            Self::Describe(Description::Topic) => Some(AclOperation::DescribeConfigs),
            Self::Describe(Description::Partitions | Description::Partition | Description::Offsets) => Some(AclOperation::Describe),
            _ => self.produces().then_some(AclOperation::Write),
        }
    }
}

#[rustfmt::skip]
const ROUTES: [(&str, &str, Operation); 31] = {
    use Description as D;
    use InstanceOperation as I;
    use Operation::*;
    [
        ("POST", "/webhooks/{topic}", Webhook),
        ("POST", "/topics/{topic}", Produce),
        ("POST", "/topics/{topic}/partitions/{partition}", Produce),
        ("GET", "/consumers/{group}/instances/{instance}/records", Instance(I::Fetch)),
        ("POST", "/consumers/{group}", CreateInstance),
        ("DELETE", "/consumers/{group}/instances/{instance}", Instance(I::Delete)),
        ("POST", "/consumers/{group}/instances/{instance}/subscription", Instance(I::Subscribe)),
        ("GET", "/consumers/{group}/instances/{instance}/subscription", Instance(I::Subscription)),
        ("DELETE", "/consumers/{group}/instances/{instance}/subscription", Instance(I::Unsubscribe)),
        ("POST", "/consumers/{group}/instances/{instance}/assignments", Instance(I::Assign)),
        ("GET", "/consumers/{group}/instances/{instance}/assignments", Instance(I::Assignment)),
        ("POST", "/consumers/{group}/instances/{instance}/offsets", Instance(I::Commit)),
        ("GET", "/consumers/{group}/instances/{instance}/offsets", Instance(I::Committed)),
        ("POST", "/consumers/{group}/instances/{instance}/positions", Instance(I::Seek)),
        ("POST", "/consumers/{group}/instances/{instance}/positions/beginning", Instance(I::SeekToBeginning)),
        ("POST", "/consumers/{group}/instances/{instance}/positions/end", Instance(I::SeekToEnd)),
        ("GET", "/brokers", Describe(D::Brokers)),
        ("GET", "/topics", Describe(D::Topics)),
        ("GET", "/topics/{topic}", Describe(D::Topic)),
        ("GET", "/topics/{topic}/partitions", Describe(D::Partitions)),
        ("GET", "/topics/{topic}/partitions/{partition}", Describe(D::Partition)),
        ("GET", "/topics/{topic}/partitions/{partition}/offsets", Describe(D::Offsets)),
        ("GET", "/v3/clusters", Clusters),
        ("POST", "/v3/clusters/{cluster}/topics/{topic}/records", ProduceV3),
        ("GET", "/", Root),
        ("HEAD", "/", Root),
        ("OPTIONS", "/", Root),
        ("GET", "/health", Health),
        ("HEAD", "/health", Health),
        ("GET", "/metrics", Metrics),
        ("GET", "/openapi.json", OpenApi),
    ]
};

/// The variable segments of a path. Those that the route lacks are empty.
#[derive(Debug, Default)]
pub(crate) struct Names {
    pub(crate) cluster: String,
    pub(crate) topic: String,
    pub(crate) partition: Option<i32>,
    pub(crate) group: String,
    pub(crate) instance: String,
}

pub(crate) fn find(method: &str, path: &str) -> Result<(Operation, Names)> {
    if let Some((_, pattern, operation)) = ROUTES.iter().find(|(name, pattern, _)| *name == method && matches(pattern, path)) {
        return Ok((*operation, names(pattern, path)?));
    }
    let methods = methods_of(path);
    if !methods.is_empty() {
        return Err(Code::MethodNotAllowed.because(format_args!("This route takes {methods}")));
    }
    Err(Code::NoRoute.because(match segments(path).next() {
        Some("v3") => {
            "This route is not supported. Of API v3, the proxy serves GET /v3/clusters and POST /v3/clusters/ID/topics/TOPIC/records"
        }
        _ => "The proxy has no such route; GET /openapi.json lists the routes",
    }))
}

/// The value of an `Allow` header for `path`.
pub(crate) fn methods_of(path: &str) -> String {
    Vec::from_iter(ROUTES.iter().filter(|(_, pattern, _)| matches(pattern, path)).map(|(method, _, _)| *method)).join(", ")
}

/// Empty segments are ignored, because a base URL often ends with a slash.
fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|segment| !segment.is_empty())
}

fn matches(pattern: &str, path: &str) -> bool {
    let mut given = segments(path);
    segments(pattern).all(|expected| given.next().is_some_and(|it| it == expected || expected.starts_with('{'))) && given.next().is_none()
}

fn names(pattern: &str, path: &str) -> Result<Names> {
    let mut names = Names::default();
    for (variable, segment) in segments(pattern).zip(segments(path)).filter(|(expected, _)| expected.starts_with('{')) {
        let text = percent_decode_str(segment).decode_utf8().map_err(|_| Code::BadRequest.because("The path is not UTF-8"))?.into_owned();
        match variable {
            "{cluster}" => names.cluster = text,
            "{topic}" => names.topic = text,
            "{group}" => names.group = text,
            "{instance}" => names.instance = text,
            _ => names.partition = Some(text.parse().map_err(|_| Code::PartitionNotFound.because("A partition is a whole number"))?),
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_description_has_exactly_the_routes() {
        let description: serde_json::Value = serde_json::from_str(OPENAPI).unwrap();
        let mut described = BTreeSet::new();
        for (path, item) in description["paths"].as_object().unwrap() {
            let methods = item.as_object().unwrap().keys().filter(|key| *key != "parameters");
            described.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
        }
        assert_eq!(described, ROUTES.iter().map(|(method, pattern, _)| format!("{method} {pattern}")).collect());
    }

    #[test]
    fn each_route_is_found_and_others_are_explained() {
        for (method, pattern, operation) in ROUTES {
            let path = pattern.replace("{partition}", "7").replace("{group}", "a%2Fb").replace(['{', '}'], "");
            let (found, names) = find(method, &format!("/{path}/")).unwrap();
            assert_eq!(found, operation);
            assert_eq!(names.group == "a/b", pattern.contains("{group}"));
        }
        assert_eq!(find("PUT", "/topics/t").unwrap_err().message, "This route takes POST, GET");
        assert!(find("GET", "/v3/clusters/c/acls").unwrap_err().message.contains("not supported"));
    }
}
