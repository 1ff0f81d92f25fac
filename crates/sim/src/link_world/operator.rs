//! The operator: creates the link, switches the clients' address, and ends the link.

use std::time::Duration;

use milena_admin::link::{FindingKind, LinkRequest, LinkResponse, LinkStatus};
use milena_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use milena_testkit::links;

use super::clients::new_producer_id;
use super::session::{Route, Session, Side};
use super::{Ending, PARTITIONS, PLAIN};

const NAME: &str = "source";
const TIMEOUT: Duration = Duration::from_secs(10);
/// An attempt takes over a second, so these outlast the timeout of any transaction.
const ATTEMPTS_WHILE_OPEN_MAX: u32 = 25;

/// Returns whether the link has ended.
pub(super) async fn run(mut session: Session) -> bool {
    let (shared, name) = (session.shared.clone(), || NAME.to_owned());
    // The target's brokers get blocks of the IDs that the source uses too.
    session.pin(Side::Target);
    for _ in 0..session.random.below(3) {
        new_producer_id(&mut session).await;
    }
    session.idle(3000).await;
    delete_first_records(&mut session).await;
    let servers = Vec::from_iter(shared.brokers[0].values().map(ToString::to_string)).join(",");
    while command(&mut session, &LinkRequest::Status { name: Some(name()) }).await.is_none_or(|it| it.partitions.len() < PARTITIONS.len()) {
        command(&mut session, &links::create(NAME, &servers)).await;
    }
    session.idle(4000).await;
    if session.random.chance(400) {
        command(&mut session, &LinkRequest::Pause { name: name() }).await;
        session.idle(2000).await;
    }
    let is_failover = shared.ending == Ending::Failover;
    if !is_failover || session.random.chance(500) {
        while command(&mut session, &LinkRequest::Resume { name: name() }).await.is_none() {}
    }
    shared.side.set(Side::Target);
    tracing::info!("address_switched");
    if !is_failover {
        // A request that is still on its way to the source could arrive after the promotion, which only a fence prevents.
        shared.until_delivered().await;
    }
    // The producers that got those first IDs are gone.
    let promote = LinkRequest::Promote { name: name(), dry_run: false, fence_source: false, accepted: [FindingKind::Producers].into() };
    let request = if is_failover { LinkRequest::Failover { name: name(), dry_run: false } } else { promote };
    let mut attempts_while_open = 0;
    loop {
        let Some(link) = command(&mut session, &request).await else { continue };
        tracing::info!(link.state, ?link.findings, "cutover_attempted");
        if link.is_finished() {
            let ends = link.partitions.iter().map(|it| ((it.topic.clone(), it.partition), it.copy_end.unwrap_or(-1)));
            shared.history.borrow_mut().copied_ends = ends.collect();
            return true;
        }
        // A source that has lost its coordinator's log has a hanging transaction, which rightly prevents the promotion.
        attempts_while_open += u32::from(link.findings.iter().any(|finding| finding.message.contains("transaction open in the source")));
        if shared.ending == Ending::PromotionOfLossySource && attempts_while_open > ATTEMPTS_WHILE_OPEN_MAX {
            return false;
        }
        if let Some(stopped) = link.findings.iter().find(|finding| finding.kind == FindingKind::Stopped) {
            if shared.ending != Ending::PromotionOfLossySource {
                shared.violation("copies_continue", stopped.message.clone());
            }
            return false;
        }
    }
}

/// Makes a log start inside a batch.
async fn delete_first_records(session: &mut Session) {
    session.pin(Side::Source);
    let partitions = vec![DeleteRecordsPartition { partition_index: PLAIN[1].1, offset: 3, ..Default::default() }];
    let topics = vec![DeleteRecordsTopic { name: PLAIN[1].0.to_owned(), partitions, ..Default::default() }];
    // It fails if the log is still shorter, which is a case too.
    let request = DeleteRecordsRequest { topics, timeout_ms: 1000, ..Default::default() };
    let _ = session.ask(Route::Leader(PLAIN[1]), (&request, 2), |it| it.topics[0].partitions[0].error_code).await;
}

/// `None` if the command has failed, or may have.
async fn command(session: &mut Session, request: &LinkRequest) -> Option<LinkStatus> {
    session.idle(200).await;
    let (mut node, request) = (session.any_broker(Side::Target), links::encode(request));
    for _ in 0..2 {
        match links::decode(&session.call((Side::Target, node), (&request, 4), TIMEOUT).await?)? {
            LinkResponse::Links(mut links) => return links.pop(),
            LinkResponse::Coordinator(id) => node = id,
            response => tracing::info!(?response, "command_refused"),
        }
    }
    None
}
