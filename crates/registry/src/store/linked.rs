//! A topic that a cluster link has created: it refuses changes until the link ends, and needs a gap in its IDs after a failover.

use std::time::Duration;

use milena_admin::link::origin::Origin;
use serde_json::Value;
use tokio::time::sleep;

use super::Store;
use super::writer::Setback;
use crate::failure::Code;
use crate::rules::{Change, skip_lost_ids};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

impl Store {
    /// Precedes every attempt at a change. Returns the end of the copied records if a failover has ended the link.
    pub(super) async fn check_link(&self) -> std::result::Result<Option<i64>, Setback> {
        match self.topic.origin().await? {
            Origin::Linked { link } => Err(Setback::Final(Code::NotPermitted.because(format_args!(
                "The registry is read-only, because cluster link {link} copies {} from another cluster; send the change to that \
                 cluster's registry, or end the link with a promotion or a failover",
                self.topic.name
            )))),
            Origin::FailedOver { end } => Ok(Some(end)),
            _ => Ok(None),
        }
    }

    /// Stores the gap without waiting for a change, so that a link back to the first cluster copies it. Returns once no link can end.
    pub(super) async fn await_failover(&self) {
        let nothing = |_| std::future::ready(Ok(Change { records: Vec::new(), response: Value::Null }));
        loop {
            match self.topic.origin().await {
                Ok(Origin::Own | Origin::Promoted) => return,
                Ok(Origin::FailedOver { end }) if self.confirmed_at().is_some() => {
                    if skip_lost_ids(&self.state(), end).is_none() || Box::pin(self.change(nothing)).await.is_ok() {
                        return;
                    }
                }
                Ok(_) | Err(_) => {}
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
