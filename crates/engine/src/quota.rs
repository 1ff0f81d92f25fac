//! Client quotas: which limit applies to a client, and a token bucket that turns usage into throttle times.
//!
//! Deliberately not here: how limits are stored (`metadata/quotas`), and what is charged and who waits (`requests/api/quotas`).
//!
//! Source: KIP-13, KIP-55, KIP-124, KIP-599, KIP-612; semantics rules 5, 72-74.

use std::net::IpAddr;
use std::time::Duration;

use milena_support::{ByInsert, CollectByInsert};

use crate::metadata::{Image, QuotaEntity, QuotaPart};
use crate::types::Monotonic;

/// The longest throttle time that a response can carry.
const MAX_THROTTLE: Duration = Duration::from_millis(i32::MAX as u64);

/// What a quota limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaKind {
    /// Bytes of Produce requests per second.
    Produce,
    /// Bytes of records in Fetch responses per second.
    Fetch,
    /// Percent of one thread's time.
    RequestTime,
    /// Partitions created or deleted per second.
    Mutation,
    /// New connections per second.
    Connection,
}

impl QuotaKind {
    /// In the order of their discriminants.
    pub const ALL: [Self; 5] = [Self::Produce, Self::Fetch, Self::RequestTime, Self::Mutation, Self::Connection];

    /// The name under which the limit is set.
    pub fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::RequestTime => "request_percentage",
            Self::Mutation => "controller_mutation_rate",
            Self::Connection => "connection_creation_rate",
        }
    }
}

/// Clients of one user and client id share a bucket, if the quota's entity has these parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sharing {
    UserAndClient,
    User,
    Client,
}

/// The limit of a client, and who shares it: the first match among user, default user and no user, each with the client id, the default
/// client id and no client id. Each kind is looked up alone.
pub fn client_limit(image: &Image, kind: QuotaKind, user: &str, client_id: &str) -> Option<(f64, Sharing)> {
    let levels = |name: &str| [Some(Some(name.to_owned())), Some(None), None];
    for user in levels(user) {
        for client in levels(client_id) {
            let sharing = match (&user, &client) {
                (Some(_), Some(_)) => Sharing::UserAndClient,
                (Some(_), None) => Sharing::User,
                (None, Some(_)) => Sharing::Client,
                (None, None) => continue,
            };
            let parts = [(QuotaPart::User, user.clone()), (QuotaPart::ClientId, client)];
            let entity: QuotaEntity = parts.into_iter().filter_map(|(part, name)| Some((part, name?))).collect_by_insert();
            if let Some(limit) = stored(image, &entity, kind) {
                return Some((limit, sharing));
            }
        }
    }
    None
}

/// The connection rate of an address: its own, or else the default one.
pub fn connection_limit(image: &Image, address: IpAddr) -> Option<f64> {
    let limit = |name| stored(image, &QuotaEntity::by_insert([(QuotaPart::Ip, name)]), QuotaKind::Connection);
    let address = address.to_canonical();
    let name = match address {
        IpAddr::V4(_) => Some(address.to_string()),
        // An IPv6 address has many spellings.
        IpAddr::V6(_) => {
            let mut names = image.all_client_quotas().filter_map(|(entity, _)| entity.get(&QuotaPart::Ip)?.as_ref());
            names.find(|name| name.parse() == Ok(address)).cloned()
        }
    };
    name.and_then(|name| limit(Some(name))).or_else(|| limit(None))
}

fn stored(image: &Image, entity: &QuotaEntity, kind: QuotaKind) -> Option<f64> {
    Some(image.client_quotas(entity)?.get(kind.key())?.get())
}

/// A token bucket that starts full and may go into debt.
#[derive(Debug, Clone)]
pub struct Bucket {
    per_second: f64,
    burst: Duration,
    /// Negative while in debt.
    tokens: f64,
    updated: Monotonic,
}

impl Bucket {
    /// It holds what `per_second` grants in `burst`, and at least one token.
    pub fn new(now: Monotonic, per_second: f64, burst: Duration) -> Self {
        let mut bucket = Self { per_second: finite(per_second), burst, tokens: f64::MAX, updated: now };
        bucket.refill(now);
        bucket
    }

    /// A debt stays, and is repaid at the new rate.
    pub fn set_rate(&mut self, now: Monotonic, per_second: f64) {
        self.refill(now);
        self.per_second = finite(per_second);
    }

    /// The tokens that are left; negative while in debt.
    pub fn balance(&mut self, now: Monotonic) -> f64 {
        self.refill(now);
        self.tokens
    }

    /// Whether it is in the same state as a new bucket.
    pub fn is_full(&mut self, now: Monotonic) -> bool {
        self.balance(now) >= self.capacity()
    }

    /// Charges, or refunds a negative amount, and returns how long it takes to repay the debt.
    pub fn charge(&mut self, now: Monotonic, tokens: f64) -> Duration {
        self.refill(now);
        self.tokens = (self.tokens - tokens).min(self.capacity());
        self.time_to_repay()
    }

    /// Cancels the part of the debt that takes longer than `longest` to repay.
    pub fn limit_debt(&mut self, longest: Duration) {
        self.tokens = self.tokens.max(-self.per_second * longest.as_secs_f64());
    }

    fn capacity(&self) -> f64 {
        (self.per_second * self.burst.as_secs_f64()).max(1.0)
    }

    fn refill(&mut self, now: Monotonic) {
        self.tokens = (self.tokens + self.per_second * (now - self.updated).as_secs_f64()).min(self.capacity());
        // Threads read the clock before they take the bucket's lock, so `now` may lie in the past.
        self.updated = self.updated.max(now);
    }

    /// Rounded up to the milliseconds of the wire, so that a client that waits as long is not throttled again.
    fn time_to_repay(&self) -> Duration {
        let millis = ((-self.tokens).max(0.0) / self.per_second * 1000.0).ceil();
        Duration::from_millis(millis as u64).min(MAX_THROTTLE)
    }
}

/// A stored limit may be infinite, which would turn the arithmetic into NaN.
fn finite(per_second: f64) -> f64 {
    if per_second.is_nan() { 1e30 } else { per_second.clamp(1e-30, 1e30) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::Record;

    fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    fn set(image: &mut Image, parts: &[(QuotaPart, Option<&str>)], kind: QuotaKind, value: Option<f64>) {
        let entity = parts.iter().map(|(part, name)| (*part, name.map(str::to_owned))).collect();
        image.apply(&Record::ClientQuota { entity, key: kind.key().to_owned(), value: value.map(Into::into) });
    }

    #[test]
    fn the_most_specific_of_eight_levels_applies() {
        let (user, any_user) = ((QuotaPart::User, Some("alice")), (QuotaPart::User, None));
        let (client, any_client) = ((QuotaPart::ClientId, Some("app")), (QuotaPart::ClientId, None));
        let levels: [(&[_], Sharing); 8] = [
            (&[user, client], Sharing::UserAndClient),
            (&[user, any_client], Sharing::UserAndClient),
            (&[user], Sharing::User),
            (&[any_user, client], Sharing::UserAndClient),
            (&[any_user, any_client], Sharing::UserAndClient),
            (&[any_user], Sharing::User),
            (&[client], Sharing::Client),
            (&[any_client], Sharing::Client),
        ];
        let mut image = Image::default();
        set(&mut image, &[user, client], QuotaKind::Fetch, Some(99.0));
        for (rate, (parts, _)) in (1..).zip(levels) {
            set(&mut image, parts, QuotaKind::Produce, Some(f64::from(rate)));
        }
        assert_eq!(client_limit(&image, QuotaKind::Produce, "bob", "other"), Some((5.0, Sharing::UserAndClient)));
        for (rate, (parts, sharing)) in (1..).zip(levels) {
            assert_eq!(client_limit(&image, QuotaKind::Produce, "alice", "app"), Some((f64::from(rate), sharing)));
            set(&mut image, parts, QuotaKind::Produce, None);
        }
        assert_eq!(client_limit(&image, QuotaKind::Produce, "alice", "app"), None);
    }

    #[test]
    fn an_address_has_its_own_rate_or_the_default() {
        let mut image = Image::default();
        for (name, rate) in [(Some("10.0.0.1"), 1.0), (Some("0:0:0:0:0:0:0:1"), 2.0), (None, 3.0)] {
            set(&mut image, &[(QuotaPart::Ip, name)], QuotaKind::Connection, Some(rate));
        }
        let limits = ["10.0.0.1", "::ffff:10.0.0.1", "::1", "::2", "10.0.0.2"].map(|it| connection_limit(&image, it.parse().unwrap()));
        assert_eq!(limits, [1.0, 1.0, 2.0, 3.0, 3.0].map(Some));
    }

    #[test]
    fn a_debt_is_repaid_at_the_current_rate() {
        let mut bucket = Bucket::new(at(0), 100.0, Duration::from_secs(10));
        assert_eq!(bucket.charge(at(60_000), 1000.0), Duration::ZERO, "the burst");
        assert_eq!(bucket.charge(at(60_000), 250.0), Duration::from_millis(2500));
        assert_eq!(bucket.charge(at(59_000), 0.0), Duration::from_millis(2500), "an earlier time grants nothing");
        bucket.set_rate(at(61_000), 1000.0);
        assert_eq!(bucket.charge(at(61_000), 0.0), Duration::from_millis(150));
    }

    #[test]
    fn debts_and_refunds_are_bounded() {
        let mut bucket = Bucket::new(at(0), 100.0, Duration::from_secs(1));
        bucket.charge(at(0), 1e9);
        bucket.limit_debt(Duration::from_secs(60));
        assert_eq!(bucket.charge(at(0), 0.0), Duration::from_secs(60));
        bucket.charge(at(0), -1e9);
        assert_eq!(bucket.charge(at(0), 200.0), Duration::from_secs(1));
    }

    #[test]
    fn extreme_rates_stay_in_range() {
        assert_eq!(Bucket::new(at(0), f64::INFINITY, Duration::from_secs(1)).charge(at(0), 1e18), Duration::ZERO);
        assert_eq!(Bucket::new(at(0), f64::MIN_POSITIVE, Duration::from_secs(1)).charge(at(0), 2.0), MAX_THROTTLE);
    }
}
