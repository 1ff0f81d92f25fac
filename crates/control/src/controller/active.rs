//! The controller loop. It stands by until this node leads the quorum, then loads the deciding state machine and serves one term.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use milena_engine::metadata::{Decision, Metadata, Options, Record, Reply, Request, VoterFeatures, advertised_features, founding_record};
use milena_engine::types::{LeaderEpoch, Monotonic, Now, Offset, Timestamp, Waiter};
use milena_node::runtime::caught::caught;
use milena_support::CollectByInsert;
use openraft::{ReadPolicy, ServerState};
use tokio::sync::{mpsc, oneshot};

use super::doubts::{self, Doubt};
use super::quorum::{Quorum, QuorumStopped, stopped};
use super::store::Bootstrap;
use super::types::{Ballot, Facts, broker_id, end_of, epoch_of, offset_of, term_of};
use super::voters::{self, Change, VoterError};
use super::{Answer, Ask, ControllerError, MAX_ENTRY_BYTES, Observations, decoy_key, election, entry, observations};

/// Proposals and replies that may wait for the quorum; beyond it the loop takes no new request.
const MAX_IN_FLIGHT: usize = 1024;
/// The runtime's own budget counts operations, and would let a hundred long decisions follow one another.
const YIELD_INTERVAL: Duration = Duration::from_millis(20);
/// How long a stopping controller waits for its proposals to commit.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a term of the active controller has ended.
#[derive(Debug)]
enum End {
    /// No more requests will come.
    Shutdown,
    Resigned(&'static str),
    Stopped(QuorumStopped),
}

impl From<QuorumStopped> for End {
    fn from(error: QuorumStopped) -> Self {
        Self::Stopped(error)
    }
}

/// Serves requests until [`Ask::End`] or until all senders are gone. A panic loses what waited and reloads the state machine.
pub(super) async fn run(quorum: &Quorum, options: &Options, mut asked: mpsc::Receiver<Ask>) -> Result<(), QuorumStopped> {
    while let Some(term) = stand_by(quorum, &mut asked).await? {
        let end = caught(async { Term::new(quorum, options, term).serve(&mut asked).await }).await;
        quorum.clear_active(epoch_of(term));
        match end {
            Some(End::Shutdown) => break,
            Some(End::Stopped(error)) => return Err(error),
            Some(End::Resigned(reason)) => tracing::info!(epoch = term, reason, "controller_resigned"),
            None => tracing::error!("controller_panicked"),
        }
        quorum.sleep(quorum.retry_backoff(0)).await;
    }
    election::transfer_leadership(quorum).await;
    Ok(())
}

/// Refuses requests until this node can be the active controller, and returns its term; `None` at shutdown.
async fn stand_by(quorum: &Quorum, asked: &mut mpsc::Receiver<Ask>) -> Result<Option<u64>, QuorumStopped> {
    let mut elected = pin!(until_elected(quorum));
    // A sole voter is about to lead, so its requests can wait.
    if quorum.is_sole_member() {
        return elected.await.map(Some);
    }
    loop {
        tokio::select! {
            biased;
            term = &mut elected => return term.map(Some),
            ask = asked.recv() => match ask {
                Some(Ask::Decide(.., answer)) => drop(answer.send(Err(ControllerError::NotController))),
                Some(Ask::ChangeVoters(_, answer)) => drop(answer.send(Err(VoterError::NotLeader))),
                Some(Ask::End) => asked.close(),
                None => return Ok(None),
            },
        }
    }
}

/// Returns once a majority confirms this node as the leader and it has applied its whole log, including its own earlier proposals.
pub(super) async fn until_elected(quorum: &Quorum) -> Result<u64, QuorumStopped> {
    loop {
        quorum.wait_for(|server| (server.state == ServerState::Leader && quorum.is_voter()).then_some(())).await?;
        let (vote, last) = quorum.position().await?;
        let term = vote.leader_id.term;
        if is_confirmed(quorum, term).await {
            quorum.wait_for_progress(|metrics| metrics.last_applied >= last || metrics.current_term != term).await?;
            if quorum.position().await? == (Ballot::new_committed(term, quorum.node()), quorum.applied_log_id()) {
                return Ok(term);
            }
        }
        quorum.sleep(quorum.retry_backoff(0)).await;
    }
}

/// Whether a majority still accepts this node as the leader of `term`.
pub(super) async fn is_confirmed(quorum: &Quorum, term: u64) -> bool {
    let read = quorum.raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
    read.is_ok_and(|read| term_of(read.read_log_id().log_id()) == term)
}

/// Returns when another term has begun, this node was removed from the voters, or `watchdog` has ended its service.
async fn until_deposed(quorum: &Quorum, term: u64) -> Result<(), QuorumStopped> {
    let mut active = quorum.active.subscribe();
    let deposed = quorum.wait_for(|server| {
        let is_removed = !quorum.is_voter_of(&server.committed_membership_config) && !quorum.is_voter();
        (server.state != ServerState::Leader || server.vote.leader_id.term > term || is_removed).then_some(())
    });
    tokio::select! {
        biased;
        deposed = deposed => deposed,
        () = async { drop(active.wait_for(|active| active.as_ref().is_none_or(|active| active.epoch != epoch_of(term))).await) } => Ok(()),
    }
}

/// The active controller during one term.
struct Term<'a> {
    quorum: &'a Quorum,
    term: u64,
    metadata: Metadata,
    /// The end of the log after everything proposed.
    log_end: u64,
    /// In the order of their decisions.
    uncommitted: VecDeque<Pending>,
    /// Replies without records whose basis is committed. They wait for the next confirmation of leadership.
    unconfirmed: Vec<Pending>,
    /// The replies that the confirmation in flight covers.
    confirming: Vec<Pending>,
}

/// A decision that depends on the log up to `log_end`.
struct Pending {
    log_end: u64,
    has_records: bool,
    /// `None` for the decision of a timer.
    answer: Option<(oneshot::Sender<Answer>, Reply)>,
}

impl Pending {
    fn reply(self) {
        if let Some((answer, reply)) = self.answer {
            // The caller may have stopped waiting.
            let _ = answer.send(Ok((reply, Offset(offset_of(self.log_end) - 1))));
        }
    }
}

impl<'a> Term<'a> {
    fn new(quorum: &'a Quorum, options: &Options, term: u64) -> Self {
        let applied = quorum.applied.borrow().clone();
        let log_end = end_of(applied.log_id);
        let mut metadata = Metadata::new(applied.image, options.clone());
        if quorum.ignores_letter_case {
            metadata.ignore_letter_case();
        }
        Self { quorum, term, metadata, log_end, uncommitted: VecDeque::new(), unconfirmed: vec![], confirming: vec![] }
    }

    async fn serve(mut self, asked: &mut mpsc::Receiver<Ask>) -> End {
        let end = match self.activate().await {
            Ok(()) => self.run(asked).await,
            Err(end) => end,
        };
        if matches!(end, End::Shutdown) {
            let (mut applied, log_end) = (self.quorum.applied.clone(), self.log_end);
            let committed = async { drop(applied.wait_for(|applied| end_of(applied.log_id) >= log_end).await) };
            self.quorum.within(DRAIN_TIMEOUT, committed).await;
        }
        self.on_applied();
        let mut doubts = Vec::new();
        for pending in self.uncommitted.into_iter().chain(self.unconfirmed).chain(self.confirming) {
            match pending.answer {
                Some((answer, reply)) if pending.has_records => doubts.push(Doubt { index: pending.log_end - 1, answer, reply }),
                // A reply without records has certainly changed nothing.
                Some((answer, _)) => drop(answer.send(Err(ControllerError::NotController))),
                None => {}
            }
        }
        if matches!(end, End::Resigned(_)) && !doubts.is_empty() {
            doubts::settle(self.quorum, self.term, doubts);
        }
        end
    }

    async fn activate(&mut self) -> Result<(), End> {
        let quorum = self.quorum;
        let Bootstrap { features, credentials, .. } = quorum.store.log_state().bootstrap;
        if self.metadata.image().features().next().is_none() && !features.is_empty() {
            let levels = features.into_iter().map(|(name, level)| Record::FeatureLevel { name, level });
            self.propose(levels.chain(credentials).chain([founding_record()]).collect(), None).await?;
        }
        let migration = self.metadata.activation_records();
        if !migration.is_empty() {
            self.propose(migration, None).await?;
        }
        if let Some(key) = decoy_key::record(&quorum.origin.os, self.metadata.image(), &[]) {
            self.propose(vec![key], None).await?;
        }
        if let Some(moved) = voters::moved(quorum) {
            self.change_voters(Change::Move(quorum.node(), moved), oneshot::channel().0).await?;
        }
        let now = self.now();
        self.metadata.on_activate(now, quorum.config.roles().broker.then(|| broker_id(quorum.node())));
        let address = voters::own_endpoint(quorum).map(|endpoint| endpoint.address);
        quorum.set_active(quorum.node(), self.term, quorum.address_of(quorum.node()).or(address));
        if !quorum.is_sole_member() {
            tracing::info!(epoch = self.term, offset = self.metadata.image().offset().get(), "controller_activated");
        }
        Ok(())
    }

    async fn run(&mut self, asked: &mut mpsc::Receiver<Ask>) -> End {
        let (quorum, term) = (self.quorum, self.term);
        let (mut applied, mut deposed) = (quorum.applied.clone(), pin!(until_deposed(quorum, term)));
        let mut confirmation: Pin<Box<dyn Future<Output = bool> + Send + '_>> = Box::pin(std::future::pending());
        let mut yielded_at = quorum.now();
        loop {
            // Requests can arrive without a pause, and Raft runs on the same thread.
            tokio::task::coop::consume_budget().await;
            if quorum.now() >= yielded_at + YIELD_INTERVAL {
                tokio::task::yield_now().await;
                yielded_at = quorum.now();
            }
            self.on_applied();
            if self.confirming.is_empty() && !self.unconfirmed.is_empty() {
                std::mem::swap(&mut self.confirming, &mut self.unconfirmed);
                confirmation = Box::pin(is_confirmed(quorum, term));
            }
            let has_room = self.uncommitted.len() + self.unconfirmed.len() < MAX_IN_FLIGHT;
            let deadline = self.metadata.next_deadline().filter(|_| has_room);
            let step = tokio::select! {
                biased;
                result = &mut deposed => Err(result.map_or_else(End::Stopped, |()| End::Resigned("leadership was lost"))),
                Ok(()) = applied.changed() => Ok(()),
                confirmed = &mut confirmation, if !self.confirming.is_empty() => match confirmed {
                    true => {
                        self.confirming.drain(..).for_each(Pending::reply);
                        Ok(())
                    }
                    false => Err(End::Resigned("no majority has confirmed the leadership")),
                },
                () = quorum.sleep_until(deadline.unwrap_or_default().0), if deadline.is_some() => self.on_timer().await,
                ask = asked.recv(), if has_room => match ask {
                    Some(Ask::Decide(request, observed, voters, answer)) => {
                        self.report_voters(voters);
                        self.on_request(request, observed, answer).await
                    }
                    Some(Ask::ChangeVoters(change, answer)) => self.change_voters(change, answer).await,
                    Some(Ask::End) => {
                        asked.close();
                        Ok(())
                    }
                    None => Err(End::Shutdown),
                },
            };
            if let Err(end) = step {
                return end;
            }
        }
    }

    fn now(&self) -> Now {
        let (wall, monotonic) = self.quorum.origin.os.clock.now();
        Now { wall: Timestamp(wall), monotonic: Monotonic(monotonic) }
    }

    fn is_alone(&self) -> bool {
        self.quorum.applied.borrow().membership.membership().nodes().count() == 1
    }

    /// A voter that was not probed for this request counts as silent.
    fn report_voters(&mut self, mut probed: VoterFeatures) {
        let membership = self.quorum.membership();
        let others = membership.membership().voter_ids().filter(|id| *id != self.quorum.node()).map(broker_id);
        let own = (broker_id(self.quorum.node()), Some(advertised_features()));
        self.metadata.report_voters(others.map(|id| (id, probed.remove(&id).flatten())).chain([own]).collect_by_insert());
    }

    async fn on_request(&mut self, request: Request, observed: Observations, answer: oneshot::Sender<Answer>) -> Result<(), End> {
        let now = self.now();
        if let Request::Heartbeat(heartbeat) = &request {
            observations::apply(self.quorum, &mut self.metadata, now.monotonic, heartbeat, observed);
        }
        let is_for_scram = matches!(request, Request::AlterScram(_));
        let Decision { mut records, replies } = self.metadata.decide(now, Waiter(0), request);
        if is_for_scram {
            records.extend(decoy_key::record(&self.quorum.origin.os, self.metadata.image(), &records));
        }
        let reply = replies.into_iter().map(|(_, reply)| reply).next().expect("every request has one reply");
        self.propose(records, Some((answer, reply))).await
    }

    async fn on_timer(&mut self) -> Result<(), End> {
        let now = self.now();
        let records = self.metadata.on_timer(now);
        self.metadata.take_balancer_events().into_iter().for_each(observations::log);
        if records.is_empty() { Ok(()) } else { self.propose(records, None).await }
    }

    /// Appends `records` as one entry and replays them without waiting for the commit.
    async fn propose(&mut self, records: Vec<Record>, answer: Option<(oneshot::Sender<Answer>, Reply)>) -> Result<(), End> {
        let has_records = !records.is_empty();
        if has_records {
            let refuse = |answer: Option<(oneshot::Sender<Answer>, Reply)>, error| {
                if let Some((answer, _)) = answer {
                    drop(answer.send(Err(error)));
                }
            };
            // An entry that cannot be written or replicated would stop the quorum.
            if let Err(error) = entry::check(&records, if self.is_alone() { usize::MAX } else { MAX_ENTRY_BYTES }) {
                tracing::error!(%error, "decision_without_a_form");
                let was_requested = answer.is_some();
                refuse(answer, ControllerError::Unwritable);
                return if was_requested { Ok(()) } else { Err(End::Resigned("a metadata change does not fit in the metadata log")) };
            }
            let facts: Arc<[Record]> = records.into();
            if let Err(error) = self.append(Facts(Arc::clone(&facts))).await? {
                refuse(answer, error);
                return Err(End::Resigned("the quorum refused a proposal"));
            }
            facts.iter().for_each(|fact| self.metadata.replay(fact));
            self.advance(self.log_end + 1);
        }
        self.uncommitted.push_back(Pending { log_end: self.log_end, has_records, answer });
        Ok(())
    }

    /// Raft refuses a proposal while its lease has lapsed, and may accept the next. That one would rest on records that were never
    /// appended, so each append is checked before the next decision. This waits for neither disk nor network.
    async fn append(&self, facts: Facts) -> Result<Result<(), ControllerError>, QuorumStopped> {
        self.quorum.raft.write(facts).with_leader(self.term).await.map_err(stopped)?;
        if self.is_alone() {
            return Ok(Ok(()));
        }
        let (vote, last) = self.quorum.position().await?;
        Ok(match vote == Ballot::new_committed(self.term, self.quorum.node()) {
            true if end_of(last) == self.log_end + 1 => Ok(()),
            true if end_of(last) == self.log_end => Err(ControllerError::NotController),
            true | false => Err(ControllerError::Unknown),
        })
    }

    /// Membership entries take offsets too, and broker epochs are derived from offsets, so no decision is made meanwhile.
    async fn change_voters(&mut self, change: Change, answer: oneshot::Sender<Result<(), VoterError>>) -> Result<(), End> {
        let result = Box::pin(voters::apply(self.quorum, change)).await;
        let is_settled = result != Err(VoterError::Unknown);
        let _ = answer.send(result);
        let (vote, last) = self.quorum.position().await?;
        if !is_settled || vote != Ballot::new_committed(self.term, self.quorum.node()) {
            return Err(End::Resigned("a change of the voters was not committed"));
        }
        self.advance(end_of(last));
        Ok(())
    }

    fn advance(&mut self, log_end: u64) {
        if log_end > self.log_end {
            self.log_end = log_end;
            self.metadata.end_entry(Offset(offset_of(log_end - 1)), LeaderEpoch(epoch_of(self.term)));
        }
    }

    /// Replies for what is committed. Entries of a later term may have replaced this term's, so they prove nothing.
    fn on_applied(&mut self) {
        let committed = end_of(self.quorum.applied_log_id().filter(|applied| term_of(applied) == self.term));
        while let Some(pending) = self.uncommitted.pop_front_if(|pending| pending.log_end <= committed) {
            if pending.has_records || self.is_alone() { pending.reply() } else { self.unconfirmed.push(pending) }
        }
    }
}
