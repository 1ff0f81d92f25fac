use std::path::Path;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};

use super::*;
use crate::controller::machine::Machine;
use crate::controller::publisher::Mailbox;
use crate::controller::types::{Facts, Runtime};

const DIRECTORY: &str = "/data";
const LIMITS: Limits = Limits { segment_bytes: 200, read_bytes: 64 << 10 };

fn facts(count: usize) -> Vec<Record> {
    vec![Record::FeatureLevel { name: "metadata.version".to_owned(), level: 30 }; count]
}

fn formatted(decisions: &[Vec<Record>]) -> Os {
    let os = Os::in_memory();
    write_new(&os, &Path::new(DIRECTORY).join(METADATA_FOLDER), 1, [5; 16], decisions).expect("memory");
    os
}

fn open(os: &Os) -> Result<Store, StoreError> {
    Store::open(os, Path::new(DIRECTORY), LIMITS, Owner { node: 1, ..Owner::default() })
}

async fn append(store: &mut Store, term: u64, indexes: Range<u64>, records: usize) {
    for index in indexes {
        let entry = RaftEntry { log_id: LogId::new(term.into(), index), payload: EntryPayload::Normal(Facts(facts(records).into())) };
        store.append([entry], IOFlushed::noop()).await.expect("taken");
    }
    store.close().await;
}

async fn log_ids(store: &mut Store) -> Vec<(u64, u64)> {
    let entries = store.try_get_log_entries(..).await.expect("readable");
    entries.iter().map(|entry| (term_of(&entry.log_id), entry.log_id.index)).collect()
}

struct Unformatted;

impl StoreBuilder<Types, Store, Machine> for Unformatted {
    async fn build(&self) -> Result<((), Store, Machine), StorageError<Types>> {
        let (os, folder) = (Os::in_memory(), Path::new(DIRECTORY));
        os.disk.create_dir_all(folder).expect("memory");
        let file = LogFile::empty(&os.disk, folder, LIMITS.segment_bytes);
        let store = Store::start(&os, folder.to_owned(), LIMITS, (file, Promise::new(&os.disk, folder)), State::default()).expect("memory");
        Ok(((), store.clone(), Machine::new(store, Arc::new(Mailbox::default())).0))
    }
}

#[tokio::test(start_paused = true)]
async fn the_storage_suite_of_openraft_passes() {
    Box::pin(Runtime::scope(0, Suite::test_all(Unformatted))).await.expect("passes");
}

#[tokio::test]
async fn written_entries_leave_the_cache_and_reads_are_bounded() {
    let os = formatted(&[]);
    let mut store = open(&os).expect("formatted");
    append(&mut store, 1, 1..100, 1000).await;
    for mut store in [store, open(&os).expect("intact")] {
        assert!(store.shared.state().cache_bytes <= CACHE_BYTES && !store.shared.state().cache.contains_key(&1));
        for start in [1, 90] {
            assert!((1..=3).contains(&store.limited_get_log_entries(start, 100).await.expect("readable").len()));
        }
        assert_eq!(log_ids(&mut store).await, (0..100).map(|index| (1, index)).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn truncation_and_purge_survive_a_restart() {
    let os = formatted(&[]);
    let mut store = open(&os).expect("formatted");
    let log_id = |term: u64, index| LogId::new(term.into(), index);
    append(&mut store, 1, 1..10, 1).await;
    store.truncate_after(Some(log_id(1, 5))).await.expect("truncated");
    append(&mut store, 2, 6..8, 1).await;
    store.create_snapshot(Applied { log_id: Some(log_id(1, 5)), ..Applied::default() }).await.expect("written");
    store.purge(log_id(1, 3)).await.expect("purged");
    for mut store in [store, open(&os).expect("intact")] {
        assert_eq!(log_ids(&mut store).await, [(1, 4), (1, 5), (2, 6), (2, 7)]);
        assert_eq!(
            [(1, 2), (1, 3), (1, 6), (2, 6), (2, 8)].map(|(term, index)| store.contains(log_id(term, index))),
            [false, true, false, true, false]
        );
    }
    os.disk.remove_file(&Path::new(DIRECTORY).join(METADATA_FOLDER).join(snapshot::FILE)).expect("there");
    assert!(open(&os).expect_err("no snapshot").to_string().contains("snapshot that replaces the start of the log is missing"));
}

#[tokio::test]
async fn a_second_voter_ends_leader_restore_for_good() {
    let os = formatted(&[]);
    let mut store = open(&os).expect("formatted");
    assert!(!store.is_shared());
    let payload = EntryPayload::Membership(Membership::new_with_defaults(vec![[1, 2].into()], []));
    store.append([RaftEntry { log_id: LogId::new(1.into(), 1), payload }], IOFlushed::noop()).await.expect("taken");
    store.truncate_after(Some(LogId::new(1.into(), 0))).await.expect("truncated");
    assert!(open(&os).expect("intact").is_shared());
}
