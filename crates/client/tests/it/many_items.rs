//! Calls for many topics or groups take a few requests, and not one for each item.

use std::collections::BTreeMap;

use milena_client::ClientConfig;
use milena_client::admin::{Admin, ConfigChange};
use milena_protocol::ApiKey;

use crate::fixture::{Topic, admin, bootstrap, unique};
use crate::proxy::Proxy;

#[tokio::test]
async fn many_groups_are_surveyed_with_a_few_requests() {
    let topic = Topic::create(1).await;
    let mut groups = Vec::from_iter((0..20).map(|_| unique("surveyed")));
    for (group, offset) in groups.iter().zip(0..) {
        let offsets = BTreeMap::from([(topic.partitions[0].clone(), offset)]);
        admin().try_alter_group_offsets(group, &offsets).await.unwrap().into_map().into_values().for_each(Result::unwrap);
    }
    groups.push(unique("unknown"));
    let proxy = Proxy::start(bootstrap());
    let surveyed = Admin::new(ClientConfig::new(&proxy.address)).unwrap().survey_groups(&groups).await;
    let offsets = groups.iter().filter_map(|group| Some(surveyed.get(group)?.offsets[&topic.partitions[0]].offset));
    assert!(offsets.eq(0..20), "{surveyed:?}");
    for key in [ApiKey::FindCoordinator, ApiKey::DescribeGroups, ApiKey::OffsetFetch] {
        assert!((1..=3).contains(&proxy.seen(key).len()), "{key:?}");
    }
}

#[tokio::test]
async fn the_options_of_many_topics_change_in_one_request() {
    let (first, second) = (Topic::create(1).await, Topic::create(1).await);
    let (valid, invalid) = ([ConfigChange::set("retention.ms", "1000000")], [ConfigChange::set("retention.ms", "soon")]);
    let names = [first.partitions[0].topic(), second.partitions[0].topic()];
    let proxy = Proxy::start(bootstrap());
    let admin = Admin::new(ClientConfig::new(&proxy.address)).unwrap();
    let results = admin.try_alter_topic_configs(&[(names[0], &valid), (names[1], &invalid)]).await.unwrap().into_map();
    assert_eq!(names.map(|name| results[name].is_ok()), [true, false]);
    assert_eq!(proxy.seen(ApiKey::IncrementalAlterConfigs).len(), 1);
}
