//! Formats events as JSON of the Open Cybersecurity Schema Framework (OCSF) 1.3: the classes API Activity and Authentication.

use std::net::IpAddr;

use milena_control::cluster::NodeContext;
use milena_engine::types::Timestamp;
use milena_reports::audit::{Activity, Change, Outcome, Resource};
use serde_json::{Value, json};

use super::sampler::{Counted, Happening, Kind, Subject};

/// A change with more resources than fit into this size is recorded as several events with one `metadata.correlation_uid`.
const PART_BYTES: usize = 128 * 1024;
/// A larger old or new value is replaced by a note.
const VALUE_BYTES_MAX: usize = 64 * 1024;
const NAME_BYTES_MAX: usize = 4096;
const CLIENT_ID_BYTES_MAX: usize = 256;
const UNFINISHED: &str = "the node has not reported the outcome; it may have stopped meanwhile";

/// Who has acted.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Actor {
    /// Empty if a login has failed before the user was known.
    pub(crate) principal: String,
    pub(crate) address: Option<IpAddr>,
    pub(crate) client_id: Option<String>,
    /// For an event of another service: its name, and the principal with which it has submitted the event.
    pub(crate) service: Option<(String, String)>,
    /// The user for whom the principal claims to act.
    pub(crate) on_behalf_of: Option<String>,
}

/// Where and when an event is made.
#[derive(Debug)]
pub(super) struct Stamp<'a> {
    time: Timestamp,
    token: [u8; 16],
    cluster: &'a str,
    node: i32,
}

impl<'a> Stamp<'a> {
    pub(super) fn now(node: &'a NodeContext, token: [u8; 16]) -> Self {
        Self { time: node.now().wall, token, cluster: &node.cluster.id, node: node.id().get() }
    }

    fn uid(&self) -> String {
        format!("{:032x}", u128::from_be_bytes(self.token))
    }
}

impl Actor {
    pub fn new(principal: &str, address: Option<IpAddr>) -> Self {
        Self { principal: cut(principal, NAME_BYTES_MAX).to_owned(), address: address.map(|it| it.to_canonical()), ..Self::default() }
    }

    pub(crate) fn with_client_id(self, client_id: &str) -> Self {
        Self { client_id: Some(cut(client_id, CLIENT_ID_BYTES_MAX).to_owned()), ..self }
    }

    pub(crate) fn of_service(self, service: &str, submitter: &str) -> Self {
        Self { service: Some((cut(service, CLIENT_ID_BYTES_MAX).to_owned(), cut(submitter, NAME_BYTES_MAX).to_owned())), ..self }
    }

    pub(crate) fn acting_for(self, user: Option<&str>) -> Self {
        Self { on_behalf_of: user.map(|user| cut(user, CLIENT_ID_BYTES_MAX).to_owned()), ..self }
    }

    fn service_name(&self) -> &str {
        self.service.as_ref().map_or("broker", |(name, _)| name)
    }
}

fn cut(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}

/// Removes the members that are null, which OCSF does not allow.
fn without_nulls(mut object: Value) -> Value {
    if let Value::Object(members) = &mut object {
        members.retain(|_, value| !value.is_null());
    }
    object
}

fn status(outcome: &Outcome) -> (u8, &'static str, Option<&str>) {
    match outcome {
        Outcome::Unknown(reason) => (0, "Unknown", Some(cut(reason, NAME_BYTES_MAX))),
        Outcome::Success => (1, "Success", None),
        Outcome::Failure(reason) => (2, "Failure", Some(cut(reason, NAME_BYTES_MAX))),
    }
}

/// The members that all events have. `class` is the category, the class and its name.
fn base(stamp: &Stamp<'_>, actor: &Actor, class: (u32, u32, &str), activity: (u32, &str), status: (u8, &str, Option<&str>)) -> Value {
    let unmapped = json!({
        "cluster_id": stamp.cluster,
        "node_id": stamp.node,
        "client_id": actor.client_id,
        "submitted_by": actor.service.as_ref().map(|(_, submitter)| submitter),
        "on_behalf_of": actor.on_behalf_of,
    });
    let product = json!({ "name": "Milena", "vendor_name": "Milena", "version": env!("CARGO_PKG_VERSION") });
    without_nulls(json!({
        "time": stamp.time.get(),
        "category_uid": class.0,
        "class_uid": class.1,
        "class_name": class.2,
        "activity_id": activity.0,
        "activity_name": activity.1,
        "type_uid": class.1 * 100 + activity.0,
        "severity_id": if status.0 == 1 { 1 } else { 2 },
        "status_id": status.0,
        "status": status.1,
        "status_detail": status.2,
        "metadata": { "version": "1.3.0", "uid": stamp.uid(), "product": product },
        "src_endpoint": actor.address.map_or_else(|| json!({ "name": "unknown" }), |address| json!({ "ip": address })),
        "unmapped": without_nulls(unmapped),
    }))
}

fn api_activity(stamp: &Stamp<'_>, actor: &Actor, (operation, activity): (&str, Activity), status: (u8, &str, Option<&str>)) -> Value {
    let activity = match activity {
        Activity::Create => (1, "Create"),
        Activity::Update => (3, "Update"),
        Activity::Delete => (4, "Delete"),
        Activity::Other => (99, "Other"),
    };
    let mut event = base(stamp, actor, (6, 6003, "API Activity"), activity, status);
    event["actor"] = json!({ "user": { "name": actor.principal } });
    event["api"] = json!({ "operation": cut(operation, CLIENT_ID_BYTES_MAX), "service": { "name": actor.service_name() } });
    event
}

fn resource(resource: &Resource, outcome: &Outcome) -> Value {
    let bounded = |value: &Value| match value.to_string().len() {
        ..=VALUE_BYTES_MAX => value.clone(),
        bytes => format!("[{bytes} bytes, too large to record]").into(),
    };
    let (_, status, detail) = status(outcome);
    let data = json!({ "old": bounded(&resource.old), "new": bounded(&resource.new), "status": status, "status_detail": detail });
    json!({ "type": cut(&resource.kind, CLIENT_ID_BYTES_MAX), "name": cut(&resource.name, NAME_BYTES_MAX), "data": without_nulls(data) })
}

/// The events that stand if the outcome is never reported.
pub(super) fn of_unfinished(stamp: &Stamp<'_>, actor: &Actor, change: &Change) -> Vec<String> {
    of_change(stamp, actor, change, &Outcome::Unknown(UNFINISHED.to_owned()))
}

pub(super) fn of_finished(stamp: &Stamp<'_>, actor: &Actor, change: &Change) -> Vec<String> {
    of_change(stamp, actor, change, &change.outcome)
}

fn of_change(stamp: &Stamp<'_>, actor: &Actor, change: &Change, whole: &Outcome) -> Vec<String> {
    let outcomes: Vec<&Outcome> = change.resources.iter().map(|it| if *whole == Outcome::Success { &it.outcome } else { whole }).collect();
    let worst = |is_kind: fn(&Outcome) -> bool| outcomes.iter().copied().find(|outcome| is_kind(outcome));
    let worst = worst(|it| matches!(it, Outcome::Unknown(_))).or_else(|| worst(|it| matches!(it, Outcome::Failure(_)))).unwrap_or(whole);
    let overall = match status(worst) {
        (2, _, detail) if outcomes.contains(&&Outcome::Success) => (99, "Partial", detail),
        status => status,
    };
    let (mut parts, mut bytes) = (vec![Vec::new()], 0);
    for described in change.resources.iter().zip(&outcomes).map(|(it, outcome)| resource(it, outcome)) {
        let size = described.to_string().len();
        if bytes > 0 && bytes + size > PART_BYTES {
            parts.push(Vec::new());
            bytes = 0;
        }
        bytes += size;
        parts.last_mut().expect("there is a first part").push(described);
    }
    let is_split = parts.len() > 1;
    let event = |(number, resources): (usize, Vec<Value>)| {
        let mut event = api_activity(stamp, actor, (&change.operation, change.activity), overall);
        event["resources"] = resources.into();
        if is_split {
            event["metadata"]["uid"] = format!("{}.{number}", stamp.uid()).into();
            event["metadata"]["correlation_uid"] = stamp.uid().into();
        }
        event.to_string()
    };
    parts.into_iter().enumerate().map(event).collect()
}

pub(super) fn of_sample(stamp: &Stamp<'_>, counted: &Counted) -> String {
    let stamp = &Stamp { time: counted.first, ..*stamp };
    let mut event = match &counted.subject {
        Subject::Sample(sample) => of_happening(stamp, &sample.actor, &sample.happening),
        Subject::Dropped(kind) => {
            let happening = match kind {
                Kind::Login => Happening::Login { mechanism: String::new() },
                Kind::LoginFailed => Happening::LoginFailed { reason: String::new() },
                Kind::Denial => Happening::Denial { operation: String::new(), kind: String::new(), name: String::new() },
                Kind::OutsideCommit => Happening::OutsideCommit { group: String::new(), topic: String::new() },
                Kind::RepartitionTrim => Happening::RepartitionTrim { topic: String::new() },
                Kind::RemovedRead => Happening::RemovedRead { topic: String::new() },
            };
            let mut event = of_happening(stamp, &Actor::default(), &happening);
            event["status_detail"] = "too many different events of this kind in one minute; these are only counted".into();
            event["unmapped"]["dropped"] = true.into();
            event
        }
    };
    event["count"] = counted.count.into();
    if counted.count > 1 {
        (event["start_time"], event["end_time"]) = (counted.first.get().into(), counted.last.get().into());
    }
    event.to_string()
}

fn of_happening(stamp: &Stamp<'_>, actor: &Actor, happening: &Happening) -> Value {
    let login = |outcome: &Outcome| {
        let mut event = base(stamp, actor, (3, 3002, "Authentication"), (1, "Logon"), status(outcome));
        event["user"] = json!({ "name": actor.principal });
        event["service"] = json!({ "name": actor.service_name() });
        event
    };
    match happening {
        Happening::Login { mechanism } => {
            let mut event = login(&Outcome::Success);
            event["auth_protocol"] = mechanism.as_str().into();
            event
        }
        Happening::LoginFailed { reason } => login(&Outcome::Failure(reason.clone())),
        Happening::Denial { operation, kind, name } => {
            let mut event = api_activity(stamp, actor, (operation, Activity::Other), (2, "Failure", Some("authorization denied")));
            event["resources"] = json!([{ "type": kind, "name": name }]);
            event["unmapped"]["denied"] = true.into();
            event
        }
        Happening::RemovedRead { topic } => {
            let mut event = api_activity(stamp, actor, ("RecoverRecords", Activity::Other), (1, "Success", None));
            event["resources"] = json!([{ "type": "Topic", "name": topic }]);
            event
        }
        Happening::RepartitionTrim { topic } => {
            let mut event = api_activity(stamp, actor, ("TrimRepartitionTopic", Activity::Other), (1, "Success", None));
            event["resources"] = json!([{ "type": "Topic", "name": topic }]);
            event
        }
        Happening::OutsideCommit { group, topic } => {
            let mut event = api_activity(stamp, actor, ("OffsetCommit", Activity::Update), (1, "Success", None));
            event["resources"] = json!([{ "type": "Group", "name": group }, { "type": "Topic", "name": topic }]);
            event
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_engine::metadata::EVENT_BYTES_MAX;

    use super::*;

    #[test]
    fn a_huge_change_is_split_into_events_that_fit_and_name_every_resource() {
        let stamp = Stamp { time: Timestamp(1), token: [1; 16], cluster: "c", node: 1 };
        let control = "\u{1}".repeat(100_000);
        let actor = Actor::new(&control, None).with_client_id(&control).of_service(&control, &control).acting_for(Some(&control));
        let large = Resource::new(&control, &control).from("x".repeat(65_000).into()).to(control.as_str().into());
        let resources = (0..5000).map(|number| Resource::new("Topic", format!("t{number}"))).chain(vec![large; 9]);
        let mut change = Change::new(&control, Activity::Delete, resources.collect());
        change.resources[0].outcome = Outcome::Failure(control);
        let events = of_finished(&stamp, &actor, &change);
        assert!(events.iter().all(|event| event.len() <= EVENT_BYTES_MAX));
        let events: Vec<Value> = events.iter().map(|event| serde_json::from_str(event).unwrap()).collect();
        assert_eq!(events.iter().map(|event| event["resources"].as_array().unwrap().len()).sum::<usize>(), 5009);
        assert!(events.iter().all(|event| event["status"] == "Partial" && event["metadata"]["correlation_uid"] == stamp.uid()));
    }
}
