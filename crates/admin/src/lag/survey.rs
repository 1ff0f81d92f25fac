//! The lag of many groups, with one lookup for each topic however many groups read it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_client::admin::{Admin, SurveyedGroup};
use milena_support::{ByInsert, CollectByInsert};

use super::{GroupLag, backlogs};
use crate::partitions::Offsets;

/// Fewer groups are quicker to ask for one by one than to wait for a broker that hangs twice.
const GROUPS_MIN: usize = 8;
const LIMIT: Duration = Duration::from_secs(10);

/// Each group with its lag in the topics that it has an offset in or is assigned. `timing` limits the search for the oldest waiting
/// records, which `None` omits. A group is missing from the result if anything has failed; measure it alone to learn the reason.
pub async fn survey(admin: &Admin, ids: &[String], timing: Option<Duration>) -> BTreeMap<String, (SurveyedGroup, GroupLag)> {
    if ids.len() < GROUPS_MIN {
        return BTreeMap::new();
    }
    let lookup = async {
        let groups = admin.survey_groups(ids).await;
        let logs = GroupLag::measure(admin, &Offsets::new(), groups.values().flat_map(topics_of).collect_by_insert()).await?;
        Ok::<_, milena_client::Error>((groups, logs))
    };
    let Ok(Ok((groups, logs))) = tokio::time::timeout(LIMIT, lookup).await else { return BTreeMap::new() };
    let mut surveyed = BTreeMap::new();
    for (id, group) in groups {
        let mut lag = logs.of_topics(&topics_of(&group));
        for (partition, own) in &mut lag.partitions {
            own.committed = group.offsets.get(partition).map(|committed| committed.offset);
        }
        surveyed.insert(id, (group, lag));
    }
    if let Some(limit) = timing {
        let places = BTreeSet::by_insert(surveyed.values().flat_map(|(_, lag)| lag.places_behind()));
        let found = backlogs(admin, &Vec::from_iter(places), limit).await;
        surveyed.values_mut().for_each(|(_, lag)| lag.set_backlogs(&found));
    }
    surveyed
}

/// The topics that a group has an offset in or is assigned.
pub fn topics_of(group: &SurveyedGroup) -> BTreeSet<String> {
    let assigned = group.description.members.iter().flat_map(|member| &member.assignment);
    assigned.chain(group.offsets.keys()).map(|partition| partition.topic().to_owned()).collect_by_insert()
}
