//! The Admin API. The recorded cases of the command-line tools cover the calls that those use.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_client::admin::{ConfigChange, ConfigResource, ConfigSource, NewTopic, OffsetSpec};
use milena_client::{ErrorCode, TopicPartition};

use crate::fixture::{Topic, admin, bootstrap, consumer, take, unique, within};

/// Polls, because a broker may learn of a change shortly after it was acknowledged.
async fn eventually(mut holds: impl AsyncFnMut() -> bool) {
    within(async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn items_fail_independently() {
    let (admin, existing, fresh) = (admin(), Topic::create(1).await.name, unique("topic"));
    let created = admin.try_create_topics(&[NewTopic::new(&existing), NewTopic::new(&fresh)]).await.unwrap();
    let error = created[&existing].as_ref().unwrap_err();
    assert_eq!((error.code(), error.is_retriable(), created[&fresh].is_ok()), (Some(ErrorCode::TopicAlreadyExists), false, true));

    let partitions = [TopicPartition::new(&existing, 0), TopicPartition::new(&existing, 9), TopicPartition::new(unique("missing"), 0)];
    // Spawned, so this also checks that the future is `Send`.
    let listed = tokio::spawn(async move { admin.list_offsets(&partitions, OffsetSpec::Latest).await.map(|listed| (listed, partitions)) });
    let (listed, partitions) = within(listed).await.unwrap().unwrap();
    let codes = partitions.map(|partition| listed[&partition].as_ref().err().and_then(|error| error.code()));
    assert_eq!(codes, [None, Some(ErrorCode::UnknownTopicOrPartition), Some(ErrorCode::UnknownTopicOrPartition)]);
}

#[tokio::test]
async fn pages_add_up_to_the_whole_description() {
    let names = [Topic::create(3).await.name, unique("topic"), Topic::create(4).await.name];
    for page_size in [1, 3, 100] {
        eventually(async || {
            let described = admin().describe_topics_in_pages(&names, page_size).await.unwrap();
            let indexes =
                |name: &String| described[name].as_ref().ok().map(|topic| topic.partitions.iter().map(|it| it.index).collect::<Vec<_>>());
            names.each_ref().map(indexes) == [Some(vec![0, 1, 2]), None, Some(vec![0, 1, 2, 3])]
        })
        .await;
    }
}

#[tokio::test]
async fn list_options_are_changed_by_element() {
    let (admin, resource) = (admin(), ConfigResource::topic(Topic::create(1).await.name));
    for (change, value, source) in [
        (ConfigChange::append("cleanup.policy", "compact"), "delete,compact", ConfigSource::Topic),
        (ConfigChange::subtract("cleanup.policy", "delete"), "compact", ConfigSource::Topic),
        (ConfigChange::delete("cleanup.policy"), "delete", ConfigSource::Default),
    ] {
        admin.alter_configs(&resource, &[change]).await.unwrap();
        eventually(async || {
            let entries = admin.describe_configs(std::slice::from_ref(&resource)).await.unwrap().remove(&resource).unwrap().unwrap();
            entries.iter().any(|it| it.name == "cleanup.policy" && it.value.as_deref() == Some(value) && it.source == source)
        })
        .await;
    }
}

#[tokio::test]
async fn leaders_describe_producers_and_delete_records() {
    let (admin, topic) = (admin(), Topic::create(3).await);
    topic.fill(0..5).await;
    let producers = admin.describe_producers(&topic.partitions).await.unwrap();
    assert_eq!(producers.into_values().map(|producers| producers.unwrap()[0].last_sequence).collect::<Vec<_>>(), [4, 4, 4]);

    let deleted = admin.try_delete_records(&topic.partitions.iter().cloned().zip([2, -1, 99]).collect()).await.unwrap();
    let outcomes: Vec<_> = deleted.into_values().map(|result| result.map_err(|error| error.code())).collect();
    assert_eq!(outcomes, [Ok(2), Ok(5), Err(Some(ErrorCode::OffsetOutOfRange))]);
}

#[tokio::test]
async fn removing_a_static_member_empties_its_group() {
    let (admin, topic, group) = (admin(), Topic::create(1).await, unique("group"));
    topic.fill(0..3).await;
    let mut member = consumer(bootstrap(), &[("group.id", &group), ("group.instance.id", "one")]);
    member.subscribe([&topic.name]).unwrap();
    take(&mut member, 3).await;
    member.close().await.unwrap();
    let described = admin.describe_group(&group).await.unwrap();
    assert_eq!((described.members[0].instance_id.as_deref(), &described.members[0].assignment), (Some("one"), &topic.partitions));
    assert_eq!(admin.delete_group(&group).await.unwrap_err().code(), Some(ErrorCode::NonEmptyGroup));

    admin.remove_static_member(&group, "one").await.unwrap();
    let partition = &topic.partitions[0];
    admin.try_alter_group_offsets(&group, &BTreeMap::from([(partition.clone(), 1)])).await.unwrap().remove(partition).unwrap().unwrap();
    assert_eq!(admin.list_group_offsets(&group).await.unwrap()[partition].offset, 1);
    admin.delete_group(&group).await.unwrap();
    assert_eq!(admin.describe_group(&group).await.unwrap_err().code(), Some(ErrorCode::GroupIdNotFound));
}

#[tokio::test]
async fn calls_for_one_topic_return_its_own_error() {
    let topic = Topic::create(2).await;
    assert_eq!(admin().describe_topic(&topic.name).await.unwrap().partitions.len(), 2);
    admin().delete_topic(&topic.name).await.unwrap();
    assert_eq!(admin().delete_topic(&topic.name).await.unwrap_err().code(), Some(ErrorCode::UnknownTopicOrPartition));
}
