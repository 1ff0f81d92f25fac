//! Logs why groups rebalance, and keeps the last few causes of each group for `milena group describe` and the console.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Mutex;

use milena_engine::group::Trigger;
use milena_engine::types::{Monotonic, Now};
use milena_reports::rebalances::Rebalance;
use milena_support::Limiter;
use milena_support::lock;

const MAX_PER_GROUP: usize = 10;
/// The group that rebalanced longest ago gives way.
const MAX_GROUPS: usize = 1000;
/// Clients choose these texts. Kafka's Java client cuts a reason at the same length.
const MAX_TEXT_BYTES: usize = 255;

/// The rebalances that this broker has coordinated since its start.
#[derive(Debug, Default)]
pub struct Rebalances {
    /// By the hash of the group ID, which may have 32 KiB.
    groups: Mutex<BTreeMap<u64, History>>,
    lines_of_group: Limiter<60, 10>,
    lines: Limiter<60, 200>,
}

#[derive(Debug, Default)]
struct History {
    changed_at: Monotonic,
    /// The latest first.
    rebalances: VecDeque<Rebalance>,
}

impl Rebalances {
    pub fn record(&self, now: Now, trigger: &Trigger) {
        let rebalance = describe(now, trigger);
        self.log(now.monotonic, trigger.group.as_str(), &rebalance);
        let key = key_of(trigger.group.as_str());
        let mut groups = lock(&self.groups);
        if groups.len() >= MAX_GROUPS
            && !groups.contains_key(&key)
            && let Some(oldest) = groups.iter().min_by_key(|(_, history)| history.changed_at).map(|(key, _)| *key)
        {
            groups.remove(&oldest);
        }
        let history = groups.entry(key).or_default();
        history.changed_at = now.monotonic;
        history.rebalances.truncate(MAX_PER_GROUP - 1);
        history.rebalances.push_front(rebalance);
    }

    /// The latest first.
    pub fn of_group(&self, group: &str) -> Vec<Rebalance> {
        let groups = lock(&self.groups);
        groups.get(&key_of(group)).map(|history| history.rebalances.iter().cloned().collect()).unwrap_or_default()
    }

    fn log(&self, now: Monotonic, group: &str, rebalance: &Rebalance) {
        let Some(of_group) = self.lines_of_group.admit_at(now.0, group) else { return };
        let Some(of_all) = self.lines.admit_at(now.0, ()) else { return };
        // Both log formats escape a field of the type `str`.
        tracing::info!(
            group = cut(group).as_str(),
            cause = rebalance.cause.as_str(),
            member = rebalance.member_id.as_deref(),
            instance = rebalance.instance_id.as_deref(),
            client_id = rebalance.client_id.as_deref(),
            host = rebalance.host.as_deref(),
            reason = rebalance.reason.as_deref(),
            suppressed = of_group.suppressed + of_all.suppressed,
            "group_rebalance"
        );
    }
}

fn describe(now: Now, trigger: &Trigger) -> Rebalance {
    let mut rebalance = Rebalance {
        time_ms: now.wall.get(),
        cause: trigger.cause.name().to_owned(),
        reason: trigger.reason.as_deref().map(cut),
        ..Rebalance::default()
    };
    if let Some(member) = &trigger.member {
        rebalance.member_id = Some(cut(member.id.as_str()));
        rebalance.instance_id = member.instance.as_ref().map(|instance| cut(instance.as_str()));
        rebalance.client_id = Some(cut(&member.client_id));
        rebalance.host = Some(cut(member.client_host.trim_start_matches('/')));
    }
    rebalance
}

fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(MAX_TEXT_BYTES)].to_owned()
}

fn key_of(group: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    group.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use milena_engine::group::Cause;
    use milena_engine::types::Timestamp;

    use super::*;

    #[test]
    fn the_latest_rebalances_of_the_latest_groups_are_kept() {
        let rebalances = Rebalances::default();
        let record = |time: u32, group: &str| {
            let now = Now { wall: Timestamp(time.into()), monotonic: Monotonic(Duration::from_millis(time.into())) };
            let mut trigger = Trigger::new(group.into(), Cause::MemberLeft);
            trigger.reason = Some("é".repeat(20_000));
            rebalances.record(now, &trigger);
        };
        for time in 0..1500 {
            record(time, &format!("short-lived-{time}"));
            record(time, "billing");
        }
        assert_eq!(rebalances.groups.lock().unwrap().len(), MAX_GROUPS);
        let kept = rebalances.of_group("billing");
        assert_eq!(kept.iter().map(|it| it.time_ms).collect::<Vec<_>>(), (1490..1500).rev().collect::<Vec<_>>());
        assert_eq!(kept[0].reason.as_ref().map(String::len), Some(254));
        assert_eq!(["short-lived-0", "short-lived-1499"].map(|group| rebalances.of_group(group).len()), [0, 1]);
    }
}
