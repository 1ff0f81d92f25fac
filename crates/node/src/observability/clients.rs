//! The bytes that each user and client ID produces and fetches. A scrape reports only the busiest.
//!
//! Budget: a request compares its client ID with the previous one, and a Produce or Fetch adds to two counters.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_engine::types::Monotonic;
use milena_support::lock;

use super::metrics::Metrics;
use super::metrics::series::label;

/// Of users, and again of clients.
const MAX_REPORTED: usize = 20;
const MAX_COUNTED: usize = 2000;
/// Longer names are cut.
const MAX_NAME_CHARS: usize = 100;
/// Stands for those that found the table full of connected ones.
const OTHERS: &str = "(others)";
/// The busiest are those with the most bytes in the current and the previous period.
const PERIOD: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub struct Clients(Mutex<Tables>);

#[derive(Debug, Default)]
struct Tables {
    users: Table,
    clients: Table,
    period_start: Monotonic,
}

/// By labels.
#[derive(Debug, Default)]
struct Table(BTreeMap<Arc<str>, Entry>);

#[derive(Debug, Default)]
struct Entry {
    bytes: Arc<Bytes>,
    /// The totals at the start of the previous and of the current period.
    marks: [u64; 2],
}

#[derive(Debug, Default)]
struct Bytes {
    produced: AtomicU64,
    fetched: AtomicU64,
}

/// The counters of one connection's user and client ID.
#[derive(Debug)]
pub struct Account {
    user: Box<str>,
    client_id: Box<[u8]>,
    counters: [Arc<Bytes>; 2],
}

impl Clients {
    pub fn account(&self, user: &str, client_id: &[u8]) -> Account {
        let cut = |name: &str| name.chars().take(MAX_NAME_CHARS).collect::<String>();
        let of_client = |user: &str, client_id: &str| format!("{},{}", label("user", user), label("client_id", client_id));
        let (name, id) = (cut(user), cut(&String::from_utf8_lossy(client_id)));
        let mut tables = lock(&self.0);
        let counters = [
            tables.users.counters(&label("user", &name), || label("user", OTHERS)),
            tables.clients.counters(&of_client(&name, &id), || of_client(OTHERS, OTHERS)),
        ];
        Account { user: user.into(), client_id: client_id.into(), counters }
    }

    pub fn report(&self, metrics: &Metrics, now: Monotonic) {
        let mut tables = lock(&self.0);
        if now - tables.period_start >= PERIOD {
            tables.period_start = now;
            tables.users.begin_period();
            tables.clients.begin_period();
        }
        let (produced, fetched) = tables.users.busiest().unzip();
        metrics.user_produce_bytes.set(produced);
        metrics.user_fetch_bytes.set(fetched);
        let (produced, fetched) = tables.clients.busiest().unzip();
        metrics.client_produce_bytes.set(produced);
        metrics.client_fetch_bytes.set(fetched);
    }
}

impl Account {
    pub fn is_for(&self, user: &str, client_id: &[u8]) -> bool {
        *self.client_id == *client_id && *self.user == *user
    }

    pub fn add_produced(&self, bytes: u64) {
        self.counters.iter().for_each(|counters| _ = counters.produced.fetch_add(bytes, Relaxed));
    }

    pub fn add_fetched(&self, bytes: u64) {
        self.counters.iter().for_each(|counters| _ = counters.fetched.fetch_add(bytes, Relaxed));
    }
}

impl Table {
    fn counters(&mut self, labels: &str, others: impl FnOnce() -> String) -> Arc<Bytes> {
        if self.0.len() >= MAX_COUNTED && !self.0.contains_key(labels) {
            let unused = self.0.iter().filter(|(_, entry)| !entry.is_connected()).min_by_key(|(_, entry)| entry.recent());
            match unused.map(|(labels, _)| Arc::clone(labels)) {
                Some(unused) => _ = self.0.remove(&unused),
                None => return Arc::clone(&self.0.entry(others().into()).or_default().bytes),
            }
        }
        Arc::clone(&self.0.entry(labels.into()).or_default().bytes)
    }

    fn begin_period(&mut self) {
        self.0.values_mut().for_each(|entry| entry.marks = [entry.marks[1], entry.total()]);
        self.0.retain(|_, entry| entry.is_connected() || entry.recent() > 0);
    }

    /// The series of produced and of fetched bytes.
    fn busiest(&self) -> impl Iterator<Item = ((Arc<str>, f64), (Arc<str>, f64))> {
        let mut active: Vec<_> =
            self.0.iter().map(|(labels, entry)| (entry.recent(), labels, &entry.bytes)).filter(|it| it.0 > 0).collect();
        active.sort_by_key(|(recent, ..)| std::cmp::Reverse(*recent));
        active.into_iter().take(MAX_REPORTED).map(|(_, labels, bytes)| {
            let series = |counter: &AtomicU64| (Arc::clone(labels), counter.load(Relaxed) as f64);
            (series(&bytes.produced), series(&bytes.fetched))
        })
    }
}

impl Entry {
    fn is_connected(&self) -> bool {
        Arc::strong_count(&self.bytes) > 1
    }

    fn total(&self) -> u64 {
        self.bytes.produced.load(Relaxed) + self.bytes.fetched.load(Relaxed)
    }

    fn recent(&self) -> u64 {
        self.total() - self.marks[0]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reported(clients: &Clients, periods: u32, name: &str) -> Vec<String> {
        let metrics = Metrics::default();
        clients.report(&metrics, Monotonic(PERIOD * periods));
        metrics.text().lines().filter_map(|line| line.strip_prefix(name)).map(str::to_owned).collect()
    }

    #[test]
    fn only_the_recently_busiest_have_series() {
        let clients = Clients::default();
        for number in 0..3000 {
            clients.account("shop", format!("c{number}").as_bytes()).add_produced(number);
        }
        let series = reported(&clients, 0, "milena_client_produce_bytes_total");
        assert_eq!((series.len(), series[0].as_str()), (MAX_REPORTED, r#"{user="shop",client_id="c2999"} 2999"#));
        assert_eq!(reported(&clients, 1, "milena_user_produce_bytes_total"), [r#"{user="shop"} 4498500"#]);
        assert_eq!(clients.0.lock().unwrap().clients.0.len(), MAX_COUNTED);
        clients.account("late", b"").add_fetched(1);
        assert_eq!(reported(&clients, 2, "milena_client_fetch_bytes_total"), [r#"{user="late",client_id=""} 1"#]);
    }

    #[test]
    fn clients_beyond_a_full_table_share_one_series() {
        let clients = Clients::default();
        let connected: Vec<_> = (0..MAX_COUNTED + 2).map(|number| clients.account("shop", &number.to_string().into_bytes())).collect();
        connected[MAX_COUNTED..].iter().for_each(|account| account.add_produced(4));
        assert_eq!(reported(&clients, 0, "milena_client_produce_bytes_total"), [r#"{user="(others)",client_id="(others)"} 8"#]);
    }
}
