//! The token buckets of a broker, shared by all connections of one quota entity.
//!
//! Clients choose their ids, so the table is bounded. A bucket that is full and unused equals a new one, and is dropped.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use milena_engine::quota::{Bucket, QuotaKind, Sharing};
use milena_engine::types::Monotonic;
use milena_support::lock;

/// The most buckets that the client ids of one user create, or that addresses do. Further ones share a bucket of each kind.
const BUCKETS_MAX: usize = 16_384;
/// Client ids that are equal in this many bytes share a bucket.
const CLIENT_ID_BYTES_MAX: usize = 256;
/// The least time between two searches for buckets to drop.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// Whose usage a bucket counts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    Client {
        user: Option<String>,
        client_id: Option<String>,
    },
    Address(IpAddr),
    /// Of this user.
    Overflow(String),
}

impl Owner {
    pub(super) fn client(sharing: Sharing, user: &str, client_id: &str) -> Self {
        let client_id = &client_id[..client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX)];
        Self::Client {
            user: (sharing != Sharing::Client).then(|| user.to_owned()),
            client_id: (sharing != Sharing::User).then(|| client_id.to_owned()),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Buckets(Mutex<Table>);

type SharedBucket = Arc<Mutex<Bucket>>;

#[derive(Debug, Default)]
struct Table {
    /// Each with the user that created it.
    buckets: BTreeMap<(QuotaKind, Owner), (String, SharedBucket)>,
    created: BTreeMap<String, usize>,
    next_sweep: Monotonic,
}

impl Buckets {
    /// `user` is empty for an address.
    pub(super) fn get(
        &self,
        now: Monotonic,
        kind: QuotaKind,
        user: &str,
        owner: Owner,
        new: impl FnOnce() -> Bucket,
    ) -> Arc<Mutex<Bucket>> {
        let mut table = lock(&self.0);
        if now >= table.next_sweep {
            table.sweep(now);
        }
        let mut key = (kind, owner);
        let is_at_limit = table.created.get(user).is_some_and(|created| *created >= BUCKETS_MAX);
        if is_at_limit && !matches!(key.1, Owner::Client { client_id: None, .. }) && !table.buckets.contains_key(&key) {
            key.1 = Owner::Overflow(user.to_owned());
        }
        let Table { buckets, created, .. } = &mut *table;
        let (_, bucket) = buckets.entry(key).or_insert_with(|| {
            *created.entry(user.to_owned()).or_default() += 1;
            (user.to_owned(), Arc::new(Mutex::new(new())))
        });
        Arc::clone(bucket)
    }
}

impl Table {
    fn sweep(&mut self, now: Monotonic) {
        self.next_sweep = now + SWEEP_INTERVAL;
        let is_idle = |bucket: &mut Mutex<Bucket>| bucket.get_mut().unwrap_or_else(PoisonError::into_inner).is_full(now);
        self.buckets.retain(|_, (_, bucket)| !Arc::get_mut(bucket).is_some_and(is_idle));
        self.created.clear();
        for (user, _) in self.buckets.values() {
            *self.created.entry(user.clone()).or_default() += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_bounded_and_keeps_only_used_or_drained_buckets() {
        let buckets = Buckets::default();
        let get = |now: Monotonic, client: usize| {
            let owner = Owner::client(Sharing::Client, "alice", &client.to_string());
            buckets.get(now, QuotaKind::Produce, "alice", owner, || Bucket::new(now, 1.0, Duration::from_secs(1)))
        };
        let start = Monotonic::default();
        let in_use = get(start, 0);
        get(start, 1).lock().unwrap().charge(start, 100.0);
        (2..BUCKETS_MAX + 100).for_each(|client| drop(get(start, client)));
        assert_eq!(buckets.0.lock().unwrap().buckets.len(), BUCKETS_MAX + 1);
        let of_bob = Owner::client(Sharing::UserAndClient, "bob", "app");
        buckets.get(start, QuotaKind::Produce, "bob", of_bob.clone(), || Bucket::new(start, 1.0, Duration::from_secs(1)));
        assert!(buckets.0.lock().unwrap().buckets.contains_key(&(QuotaKind::Produce, of_bob)), "another user is not affected");
        assert!(Arc::ptr_eq(&get(start + SWEEP_INTERVAL, 0), &in_use));
        assert_eq!(buckets.0.lock().unwrap().buckets.len(), 2);
    }
}
