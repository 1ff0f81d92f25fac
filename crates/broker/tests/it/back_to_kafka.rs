//! What `storage allow-downgrade --to kafka` accepts and refuses.

use std::path::Path;
use std::time::Duration;

use milena_control::startup::format::{KafkaObstacle, allow_kafka};
use milena_os::Os;
use milena_testkit::{batches, broker::config};

use crate::door::{broker, create, delete_topic, produce};

const OPTIONS: [(&str, &str); 3] = [("log.dirs", "/data"), ("durability", "power-safe"), ("milena.undelete.ms", "86400000")];
const PATIENCE: Duration = Duration::from_secs(10);

fn is_marked(os: &Os) -> bool {
    String::from_utf8(os.disk.read(Path::new("/data/meta.properties")).unwrap()).unwrap().contains("milena.features")
}

#[tokio::test]
async fn a_node_with_a_held_topic_returns_after_a_clean_stop() {
    let os = Os::in_memory();
    let (server, mut client) = broker(&os, &OPTIONS).await;
    for topic in ["kept", "held"] {
        create(&mut client, topic, 1, &[]).await;
        produce(&mut client, topic, batches::of_values(1, &[b"a"])).await;
    }
    delete_topic(&mut client, "held").await;
    assert!(matches!(allow_kafka(&os, &config(&OPTIONS)), Err(KafkaObstacle::Home(_))), "the node is running");

    let killed = Os::in_memory();
    crate::adopted::write_all(&killed.disk, &crate::kept_formats::tree(&os.disk, Path::new("/data")));
    assert!(matches!(allow_kafka(&killed, &config(&OPTIONS)), Err(KafkaObstacle::Journal { .. })));
    assert!(is_marked(&killed));
    broker(&killed, &OPTIONS).await.0.shutdown(PATIENCE).await;
    server.shutdown(PATIENCE).await;
    drop(client);

    for os in [os, killed] {
        assert!(allow_kafka(&os, &config(&OPTIONS)).unwrap());
        assert!(!is_marked(&os));
        assert!(!allow_kafka(&os, &config(&OPTIONS)).unwrap());
    }
}

#[tokio::test]
async fn a_tiered_topic_prevents_the_return() {
    let os = Os::in_memory();
    let options = [OPTIONS[0], ("remote.log.storage.system.enable", "true"), ("rsm.config.storage.root", "/store")];
    let (server, mut client) = broker(&os, &options).await;
    create(&mut client, "history", 1, &[("remote.storage.enable", "true")]).await;
    server.shutdown(PATIENCE).await;
    assert!(matches!(allow_kafka(&os, &config(&options)), Err(KafkaObstacle::Tiered { topic }) if topic == "history"));
    assert!(is_marked(&os));
}
