//! Deletes the rows whose tombstones compaction has removed while their task was running behind.

use milena_client::TopicPartition;
use milena_client::admin::OffsetSpec;

use super::Worker;
use crate::Result;
use crate::runtime::active::ActiveTask;
use crate::runtime::backlog::Backlog;
use crate::runtime::{changelogs, tombstones, wall_clock};
use crate::task::TaskId;

impl Worker {
    pub(super) async fn check_backlogs(&mut self) -> Result<()> {
        if self.instance.topics.safe_lags.is_empty() {
            return Ok(());
        }
        let now = wall_clock();
        let mut due = Vec::new();
        for (id, active) in &mut self.running {
            let backlogs = active.backlogs().filter(|(backlog, processed)| backlog.needs_comparison(*processed, now));
            due.extend(backlogs.map(|(backlog, _)| (*id, backlog.partition.clone())));
        }
        for (id, partition) in due {
            self.compare_table(id, partition).await?;
        }
        self.mark_backlogs().await;
        Ok(())
    }

    async fn mark_backlogs(&mut self) {
        let now = wall_clock();
        let backlogs = self.running.values_mut().flat_map(ActiveTask::backlogs);
        let due = Vec::from_iter(backlogs.filter(|(backlog, processed)| backlog.needs_mark(*processed, now)).map(|(backlog, _)| backlog));
        if due.is_empty() {
            return;
        }
        let partitions = Vec::from_iter(due.iter().map(|backlog| backlog.partition.clone()));
        // After a failure, a task only overestimates how far it is behind.
        let ends = changelogs::offsets(&self.admin, &partitions, OffsetSpec::Latest).await.unwrap_or_default();
        for backlog in due {
            backlog.mark(now, ends.get(&backlog.partition).copied());
        }
    }

    async fn compare_table(&mut self, id: TaskId, partition: TopicPartition) -> Result<()> {
        // The comparison reads the committed rows.
        self.commit().await?;
        let environment = self.instance.environment.clone();
        let admin = self.admin.clone();
        let (backlog, processed) = self.backlog(id, &partition);
        let input = backlog.table.clone();
        let has_inherited_rows = backlog.has_inherited_rows;
        let backend = self.running[&id].task.store(input.store).borrow().backend().clone();
        let source = tombstones::Input { environment: &environment, partition: partition.clone(), committed: processed };
        let table = tombstones::Table { source, input: &input, backend: &backend, has_inherited_rows };
        let keys = table.compare(&admin, async || self.keep_polling().await).await?;
        self.backlog(id, &partition).0.on_compared(processed);
        let _runtime = environment.application_runtime.enter();
        tombstones::apply(&self.running[&id].task, &input, keys)
    }

    fn backlog(&mut self, id: TaskId, partition: &TopicPartition) -> (&mut Backlog, i64) {
        let active = self.running.get_mut(&id).expect("a rebalance waits for the next step");
        active.backlogs().find(|(backlog, _)| backlog.partition == *partition).expect("a task keeps its inputs")
    }
}
