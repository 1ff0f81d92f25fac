//! Transactions: the producer's calls. Each one changes the state machine and waits; the sender task makes the requests, so a call
//! that is cancelled or times out can be repeated.
//!
//! Not here: two-phase commit (KIP-939).
//!
//! Reading order: this file, `state` (what to send next), `request`.

mod request;
mod state;

use std::collections::BTreeMap;
use std::pin::pin;
use std::task::Poll;

use milena_support::CollectByInsert;
use tokio::time::timeout_at;

pub(super) use self::request::perform;
use self::state::Offsets;
pub(super) use self::state::{Protocol, Reply, Step, Transaction};
use super::{Producer, Shared};
use crate::backoff::deadline_after;
use crate::topic_partition::check_topic_name;
use crate::{CommittedOffset, Error, ErrorKind, GroupMetadata, Result, TopicPartition, lock};

/// Transactions need [`ProducerConfig::transactional_id`](crate::ProducerConfig::transactional_id). All clones of a producer share one
/// transaction.
///
/// | The error | What to do |
/// | --- | --- |
/// | [`requires_abort`](Error::requires_abort) | Abort, then redo the work in a new transaction. |
/// | [`is_fatal`](Error::is_fatal) | Drop the producer. If it [`is_fenced`](Error::is_fenced), another one has taken over. |
/// | [`is_retriable`](Error::is_retriable) | Repeat the call: it exceeded `max.block.ms` and continues in the background. |
/// | none of these | The call was refused, and the transaction is unchanged. |
///
/// Cancelling a call has the same effect as a timeout.
impl Producer {
    /// Fences earlier producers with this transactional ID, and waits until their last transaction is committed or aborted. Call it once,
    /// before reading committed offsets.
    ///
    /// ```no_run
    /// # #[tokio::main] async fn main() -> milena_client::Result<()> {
    /// # let bootstrap = milena_testkit::loopback_broker();
    /// use milena_client::{Producer, ProducerConfig, ProducerRecord};
    ///
    /// let producer = Producer::new(ProducerConfig::new(bootstrap).transactional_id("transfers-1"))?;
    /// producer.init_transactions().await?;
    ///
    /// producer.begin_transaction()?;
    /// producer.send(ProducerRecord::new("debits").key("alice").value("10")).await?;
    /// producer.send(ProducerRecord::new("credits").key("bob").value("10")).await?;
    /// producer.commit_transaction().await?;
    /// # Ok(()) }
    /// ```
    pub async fn init_transactions(&self) -> Result<()> {
        self.shared().change_transaction(Transaction::init)?;
        self.shared().await_transaction("init_transactions", |transaction| transaction.poll_init()).await
    }

    /// Opens a transaction. It makes no request: `transaction.timeout.ms` starts when the first record or offset reaches a broker.
    pub fn begin_transaction(&self) -> Result<()> {
        lock(&self.shared().state).require_transaction()?.begin()
    }

    /// Commits `offsets` for `group` if and when the open transaction commits. Each is the offset of the next record to read.
    ///
    /// The group's coordinator refuses the offsets of a member that has been replaced (KIP-447); the transaction must then be aborted.
    /// See [`Consumer::positions`](crate::Consumer::positions) for what a transaction that spans several polls must do.
    pub async fn send_offsets_to_transaction(
        &self,
        offsets: impl IntoIterator<Item = (TopicPartition, CommittedOffset)>,
        group: &GroupMetadata,
    ) -> Result<()> {
        let offsets: BTreeMap<_, _> = offsets.into_iter().collect_by_insert();
        for (partition, committed) in &offsets {
            check_topic_name(partition.topic())?;
            if partition.partition < 0 || committed.offset < 0 {
                return Err(Error::new(ErrorKind::InvalidArgument, format!("cannot commit offset {} for {partition}", committed.offset)));
            }
        }
        let (shared, offsets) = (self.shared(), Offsets { group: group.clone(), offsets });
        let expires_at = deadline_after(shared.config.delivery_limit());
        let number = shared.change_transaction(|transaction| transaction.add_offsets(offsets, expires_at))?;
        shared.await_transaction("send_offsets_to_transaction", |transaction| transaction.poll_offsets(number)).await
    }

    /// Sends the buffered records, and commits if every record and offset of the transaction was accepted.
    ///
    /// After a timeout, the only way forward is to call it again, because the commit may have happened. After a fatal error the outcome
    /// is unknown; the next producer's `init_transactions` settles it.
    pub async fn commit_transaction(&self) -> Result<()> {
        let shared = self.shared();
        let number = {
            let mut state = lock(&shared.state);
            let number = state.require_transaction()?.commit()?;
            state.seal_all();
            number
        };
        shared.wake_sender.notify_one();
        shared.await_transaction("commit_transaction", |transaction| transaction.poll_commit(number)).await
    }

    /// Fails the records that are not yet acknowledged, and aborts the transaction. It does nothing if none is open.
    pub async fn abort_transaction(&self) -> Result<()> {
        let number = self.shared().change_transaction(Transaction::abort)?;
        self.shared().await_transaction("abort_transaction", |transaction| transaction.poll_abort(number)).await
    }

    /// Closes a transactional producer, and waits for the abort or commit in progress.
    pub(super) async fn close_transactional(&self) -> Result<()> {
        let shared = self.shared();
        let (failed, abandoned) = {
            let mut state = lock(&shared.state);
            let buffered = state.is_active();
            let transaction = state.require_transaction()?;
            (transaction.is_fatal(), transaction.is_open() && (buffered || transaction.is_started()))
        };
        shared.close();
        if failed {
            return Ok(());
        }
        shared.await_transaction("close", |transaction| transaction.poll_close()).await?;
        if abandoned {
            return Err(Error::new(ErrorKind::InvalidState, "the producer was closed with an open transaction, which is now aborted"));
        }
        Ok(())
    }
}

impl Shared {
    fn change_transaction<T>(&self, change: impl FnOnce(&mut Transaction) -> Result<T>) -> Result<T> {
        let result = change(lock(&self.state).require_transaction()?);
        self.wake_sender.notify_one();
        result
    }

    async fn await_transaction(&self, call: &str, poll: impl Fn(&mut Transaction) -> Poll<Result<()>>) -> Result<()> {
        let deadline = deadline_after(self.config.max_block);
        loop {
            let mut changed = pin!(self.transaction_changed.notified());
            changed.as_mut().enable();
            let last = {
                let mut state = lock(&self.state);
                let transaction = state.require_transaction()?;
                if let Poll::Ready(result) = poll(transaction) {
                    return result;
                }
                transaction.last_error().or_else(|| state.last_error.clone())
            };
            if timeout_at(deadline, changed).await.is_err() {
                let waited = self.config.max_block.as_millis();
                return Err(Error::timeout(format!("{call} did not finish within max.block.ms ({waited} ms)"), last));
            }
        }
    }
}
