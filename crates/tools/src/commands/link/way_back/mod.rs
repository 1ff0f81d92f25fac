//! `milena link reverse` for a source without links: appends what was written here since the link ended, and moves the groups along.
//!
//! It deletes no record in either cluster, and may be repeated at any point.
//!
//! Reading order: `scope` and `permissions` (what to do), `tail` and `matching` (the decisions), `pass` and `appender` (the copy),
//! `progress` and `resume` (what a later run needs), `summary` and `source_only` (the output).

mod appender;
mod deleted_keys;
mod groups;
mod matching;
mod pass;
mod permissions;
mod progress;
mod resume;
mod scope;
mod source_only;
mod summary;
mod tail;

use std::collections::BTreeSet;

use milena_admin::link::LinkStatus;
use milena_admin::partitions::Offsets;
use milena_client::Producer;
use milena_support::ByInsert;

use self::appender::OTHER_WRITER;
use self::groups::{Group, Positions};
use self::pass::Pass;
use self::permissions::{Intent, Permissions};
use self::progress::{Earlier, Recorder, Stage};
pub(super) use self::resume::parse_start;
use self::scope::{Others, Scope, Side, TopicIds};
use self::tail::{History, Tail, Tallies};
use super::open_transactions::{self, Cluster};
use super::report::{count, printable};
use super::saving::Flags;
use super::schemas;
use crate::arguments::join;
use crate::connect::Settings;
use crate::context::Context;
use crate::failure::{Result, rejected};

/// What the command line asks for.
pub(super) struct WayBack<'a> {
    pub(super) ended: &'a LinkStatus,
    pub(super) accepts_loss: bool,
    pub(super) executes: bool,
    /// The offsets of `--resume-from`.
    pub(super) starts: Offsets,
    pub(super) flags: &'a Flags,
}

/// What both clusters had before any change.
struct Plan {
    own: Side,
    source: Side,
    scope: Scope,
    others: Others,
    earlier: Earlier,
    tails: Vec<Tail>,
    permissions: Permissions,
}

impl Plan {
    fn groups(&self) -> String {
        count(BTreeSet::by_insert(self.scope.groups.iter().chain(&self.others.groups_ahead).map(|group| &group.listed.id)).len(), "group")
    }
}

impl WayBack<'_> {
    pub(super) async fn run(&self, own: &Settings, source: &Settings, context: &mut Context) -> Result<()> {
        let mut plan = Box::pin(self.plan(own, source, context)).await?;
        plan.permissions.unchecked.iter().for_each(|unchecked| context.warn(unchecked));
        if !plan.permissions.missing.is_empty() {
            let missing = join(&plan.permissions.missing, ", ");
            return rejected(format!("nothing was changed, because this user lacks permissions in the source; grant it {missing}"));
        }
        let mut recorder = None;
        if self.executes {
            let created = Recorder::create(&plan.own.admin, Producer::new(plan.own.producer.clone())?, &plan.earlier).await;
            distrust_unless_stored(&mut plan.tails, &created);
            recorder = Some(created);
        }
        // Only records that the source has beyond the stored progress can be an obstacle.
        let to_compare = plan.tails.iter().filter(|tail| !self.executes || !tail.unrecorded().theirs.is_empty()).collect();
        let compared = summary::with_progress(context, Pass { own: &plan.own, source: &plan.source, copying: None }, to_compare).await?;
        resume::refuse_doubt(&plan.tails, &compared)?;
        let obstacle = plan.tails.iter().find_map(|tail| tail.obstacle(compared.get(&tail.partition)?)).filter(|_| !self.accepts_loss);
        if !self.executes || obstacle.is_some() {
            summary::table(context, &compared);
        }
        summary::omissions(context, &scope::trimmed_topics(&plan.own, &plan.tails).await?, &plan.others.topics_left_behind);
        if !self.executes || obstacle.is_some() {
            Box::pin(source_only::print(&plan, &compared, self.flags, context)).await;
        }
        schemas::print_lost(self.ended, own, source, context).await?;
        obstacle.map_or(Ok(()), rejected)?;
        for group in &plan.others.groups_ahead {
            outln!(context, "Group {:?} has gone on here in topics of a later wave, and gets those offsets too.", group.listed.id);
        }
        if let Some(recorder) = &recorder {
            Box::pin(self.execute(&plan, recorder, &compared, context)).await?;
            return self.conclude(&plan, context).await;
        }
        if plan.permissions.has_fences() {
            outln!(context, "--execute first lifts the fence in the source.");
        }
        let (records, groups) = (summary::records(&compared), plan.groups());
        outln!(context, "\nNothing was changed. --execute appends {records} to the source, and sets the offsets of {groups} there.");
        Ok(())
    }

    async fn plan(&self, own: &Settings, source_settings: &Settings, context: &mut Context) -> Result<Plan> {
        let (own, source) = (Side::new(own)?, Side::new(source_settings)?);
        let topics = scope::covered(self.ended, &own.topics().await?)?;
        for (name, side, flags) in [("the source", &source, &self.flags.source), ("this cluster", &own, &self.flags.own)] {
            open_transactions::wait(Cluster { name, flags, reader: side.reader()? }, side.ends(&topics).await?, context).await?;
        }
        let scope = Scope::read(self.ended, &own).await?;
        let earlier = Earlier::read(&own.admin, &mut own.reader()?).await?;
        let tails = scope.tails(self.ended, &earlier, &self.starts, &source, TopicIds::new()).await?;
        resume::check_starts(&self.starts, &tails)?;
        let others = scope.others(self.ended, &own, &source).await?;
        let groups: Vec<&Group> = scope.groups.iter().chain(&others.groups_ahead).collect();
        let intent = Intent { ended: self.ended, scope: &scope, tails: &tails, groups: &groups };
        let permissions = Permissions::check(&intent, &source, source_settings).await?;
        Ok(Plan { own, source, scope, others, earlier, tails, permissions })
    }

    async fn execute(&self, plan: &Plan, recorder: &Recorder, compared: &Tallies, context: &mut Context) -> Result<()> {
        let Plan { own, source, scope, .. } = plan;
        plan.permissions.lift_fences(&source.admin, self.ended).await?;
        if plan.permissions.has_fences() {
            outln!(context, "Lifted the fence in the source.");
        }
        let created = scope::create_partitions(scope, own, source).await?;
        let mut tails = scope.tails(self.ended, &plan.earlier, &self.starts, source, created).await?;
        distrust_unless_stored(&mut tails, recorder);
        let has_grown = tails.iter().zip(&plan.tails).any(|(now, before)| now.theirs != before.theirs);
        // After the ends, so that another run's records among them come with its progress.
        let stored = Earlier::read(&own.admin, &mut own.reader()?).await?;
        if stored.differs_from(&plan.earlier, tails.iter().map(|tail| tail.key.as_str())) || has_grown {
            return rejected(format!("nothing was appended, because {OTHER_WRITER}"));
        }
        if let Some(cause) = &recorder.failure {
            resume::print_starts(cause, &tails, compared, context);
        }
        let copied = summary::with_progress(context, Pass { own, source, copying: Some(recorder) }, tails.iter().collect()).await?;
        summary::table(context, &copied);
        summary::balance(context, &copied, &source.ends(&scope.topics).await?)?;
        // A later run must know of this one also in the partitions that had nothing to append.
        let idle = tails.iter().filter(|tail| tail.is_settled() && !tail.earlier.is_stored());
        let idle = idle.map(|tail| (tail.key.as_str(), tail.progress(&copied[&tail.partition], tail.own.end, Stage::Complete)));
        recorder.store(&Vec::from_iter(idle)).await?;
        for group in &scope.groups {
            group.commit(&source.admin, translated(&group.positions, &copied), &copied, context).await?;
        }
        for group in &plan.others.groups_ahead {
            group.commit(&source.admin, group.positions.clone(), &copied, context).await?;
        }
        outln!(context, "Appended {} to the source, and set the offsets of {} there.", summary::records(&copied), plan.groups());
        summary::shifted_offsets(context, &tails, &copied);
        Ok(())
    }

    /// Fails if clients have used this cluster meanwhile.
    async fn conclude(&self, plan: &Plan, context: &mut Context) -> Result<()> {
        let now = Scope::read(self.ended, &plan.own).await?;
        let active = join(now.groups.iter().filter(|group| group.has_members()).map(|group| printable(&group.listed.id)), ", ");
        if now.ends != plan.scope.ends {
            return rejected("producers still write to this cluster; stop them, and run the command again");
        } else if !active.is_empty() {
            return rejected(format!("these groups still have members here: {active}; stop them, and run the command again"));
        }
        outln!(context, "Start the clients on the source. Changes of ACLs, quotas, users and options since the link ended are not copied.");
        outln!(context, "Then run `milena link delete {}`, because the link takes the appended records for late writes.", self.ended.name);
        Ok(())
    }
}

/// If this run cannot store its progress, an earlier one may not have been able to either.
fn distrust_unless_stored(tails: &mut [Tail], recorder: &Recorder) {
    for tail in tails.iter_mut().filter(|tail| recorder.failure.is_some() && tail.history == History::Untouched) {
        tail.history = History::Unknown;
    }
}

fn translated(positions: &Positions, tallies: &Tallies) -> Positions {
    let mut positions = positions.clone();
    positions.retain(|partition, position| {
        let offset = tallies.get(partition).and_then(|tally| tally.translate(position.offset));
        offset.map(|offset| position.offset = offset).is_some()
    });
    positions
}
