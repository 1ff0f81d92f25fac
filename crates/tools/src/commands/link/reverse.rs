//! `milena link reverse`: makes the former source of an ended link a copy of this cluster.
//!
//! The new link first selects nothing, which proves that it can reach this cluster before anything is deleted. The ended link is deleted
//! last, so an interrupted command can be repeated.
//!
//! Reading order: this file, `obstacles`, `advice`, `local_options`.

mod advice;
mod local_options;
mod obstacles;

use std::collections::BTreeSet;
use std::path::PathBuf;

use milena_admin::link::verify::{Depth, Item, Side, Subject, Verdict, covers, fence};
use milena_admin::link::{self, LinkError, LinkRequest, LinkStatus, TopicFilter, whole_names};
use milena_admin::partitions::{Offsets, look_up};
use milena_client::admin::{Acl, AclFilter, AclPermissionType, AclResourceType, Admin, OffsetSpec};
use milena_client::{ErrorCode, TopicPartition};
use milena_support::CollectByInsert;

use self::local_options::LocalOptions;
use super::open_transactions::{self, Cluster};
use super::reader::Reader;
use super::source::SourceArguments;
use super::way_back::{self, WayBack};
use super::{report, saving, schemas, status_of, verify};
use crate::arguments::join;
use crate::connect::{Connection, Settings};
use crate::context::Context;
use crate::failure::{Failure, Result, rejected, usage};
use crate::profile::PROTOCOL;

/// No topic has the empty name.
const NO_TOPICS: &str = "";

#[derive(Debug, clap::Args)]
#[group(skip)]
#[expect(clippy::struct_excessive_bools, reason = "they are the command's flags")]
pub(super) struct Reverse {
    name: String,
    #[command(flatten)]
    source: SourceArguments,
    /// This cluster's brokers as those of the former source reach them [default: the address that this command uses].
    #[arg(long, value_name = "HOST:PORT")]
    reverse_bootstrap_server: Option<String>,
    /// A client's properties file for this cluster, which the new link stores in the former source.
    #[arg(long, value_name = "FILE")]
    reverse_config: Option<PathBuf>,
    /// Append the new records to the source's topics instead of linking them back. A Kafka source always gets this.
    #[arg(long)]
    append: bool,
    /// The source's ends before an earlier run that appended without storing its progress, separated by commas.
    #[arg(long, value_name = "TOPIC-PARTITION=OFFSET", value_delimiter = ',', value_parser = way_back::parse_start)]
    resume_from: Vec<(TopicPartition, i64)>,
    /// Go on although the source has records or group offsets that this cluster lacks.
    #[arg(long)]
    accept_loss: bool,
    /// Go on although the source's ACLs grant access that this cluster's do not.
    #[arg(long)]
    keep_acls: bool,
    /// Reverse the link. Without this flag, the records are compared and nothing is changed.
    #[arg(long)]
    execute: bool,
}

impl Reverse {
    pub(super) async fn run(self, connection: &Connection, context: &mut Context) -> Result<()> {
        let settings = connection.settings(context, &[])?;
        let admin = settings.clone().admin(context).await?;
        let ended = status_of(&admin, &self.name).await?;
        if !ended.is_finished() {
            return rejected(format!("link {} is {}; promote it or fail over first", ended.name, ended.state));
        }
        let (source_settings, source_flags) = reach_source(self.source, &ended, context)?;
        let flags = saving::Flags { own: saving::own_flags(connection, context), source: source_flags };
        let source = verify::connect_source(&source_settings).await?;
        check_identity(source.admin(), &ended).await?;
        if self.append || matches!(link::call(source.admin(), &LinkRequest::Status { name: None }).await, Err(LinkError::Unsupported)) {
            if self.reverse_bootstrap_server.is_some() || self.reverse_config.is_some() {
                return usage("the command appends the records itself, so it takes no --reverse-bootstrap-server or --reverse-config");
            }
            let starts = self.resume_from.into_iter().collect_by_insert();
            let way_back = WayBack { ended: &ended, accepts_loss: self.accept_loss, executes: self.execute, starts, flags: &flags };
            return way_back.run(&settings, &source_settings, context).await;
        }
        if !self.resume_from.is_empty() {
            return usage("--resume-from needs --append");
        }
        let back = reverse_connection(SourceArguments::new(self.reverse_bootstrap_server, self.reverse_config), &settings, context)?;
        let earlier = earlier_attempt(source.admin(), &admin, &ended).await?;
        let mut options = LocalOptions::saved(&ended, source.admin(), &source_settings, context).await;

        if earlier.as_ref().is_none_or(|earlier| earlier.selection.topics == NO_TOPICS) {
            let uncopied = ends_of(source.admin(), &uncopied_topics(source.admin(), &ended).await?).await?;
            saving::print_commands(&flags, &ended, &uncopied, context);
            let topics = topics_to_delete(source.admin(), &admin, &ended).await?;
            let is_mutual = copies_settings_from(&admin, &ended.source_cluster_id).await?;
            if is_mutual {
                context
                    .warn("another link still copies the source, so the new one copies no ACLs and quotas; repeat later changes by hand");
            }
            if ended.selection.acls && !self.keep_acls {
                check_acls(source.admin(), &admin, &topics, !is_mutual).await?;
            }
            let described = obstacles::describe_options(source.admin(), &topics).await?;
            options.add(&described);
            obstacles::check(source.admin(), &admin, &ended, &described, &options, context).await?;
            let ends = settled_ends(source.admin(), &source_settings, &flags.source, &topics, context).await?;
            let differs = compare(&source, &verify::side(&settings)?, &ended, &topics, context).await?;
            if differs {
                advice::print_saving(source.admin(), &flags, &ended, &ends, context).await;
                schemas::print_lost(&ended, &settings, &source_settings, context).await?;
            }
            if differs && !self.accept_loss {
                return rejected(
                    "nothing was deleted, because the source has records or offsets that this cluster lacks; save them, and add --accept-loss",
                );
            }
            if !self.execute {
                options.print(context);
                advice::print_copying(source.admin(), &admin, &ended, &topics, context).await;
                let count = report::count(topics.len(), "topic");
                outln!(context, "\nNothing was changed. --execute deletes {count} in the source, and copies them from here.");
                return Ok(());
            }
            if earlier.is_none() {
                create_empty_link(source.admin(), &ended, back, is_mutual).await?;
            }
            options.save(source.admin(), &source_settings, context).await;
            replace_topics(source.admin(), &admin, &ended, &topics, &ends).await?;
        } else if !self.execute {
            outln!(context, "The source already copies this cluster. --execute completes the reversal.");
            return Ok(());
        }
        finish(source.admin(), &admin, &ended, &options, context).await
    }
}

/// The client options for the source, and the flags that give another command the same ones.
fn reach_source(arguments: SourceArguments, ended: &LinkStatus, context: &mut Context) -> Result<(Settings, String)> {
    let arguments = arguments.or_saved_profile(ended, context)?;
    let login_flag = arguments.login_flag();
    let settings = verify::source_settings(ended, arguments.for_client(context)?.as_ref())?;
    let flags = format!(" --bootstrap-server {}{login_flag}", saving::shell_word(settings.bootstrap(context.mode)?));
    Ok((settings, flags))
}

/// How the new link reaches this cluster. `own` are the options of this command.
fn reverse_connection(arguments: SourceArguments, own: &Settings, context: &mut Context) -> Result<link::SourceSettings> {
    let mut back = arguments.for_client(context)?.unwrap_or_default();
    if back.bootstrap_servers.is_empty() {
        own.bootstrap(context.mode)?.clone_into(&mut back.bootstrap_servers);
    }
    let is_secured = own.get(PROTOCOL).is_some_and(|protocol| !protocol.eq_ignore_ascii_case("PLAINTEXT"));
    if is_secured && back.options.is_empty() {
        context.warn("this command uses TLS or a login, but the new link gets neither; give it a client's file with --reverse-config");
    }
    Ok(back)
}

async fn check_identity(source: &Admin, ended: &LinkStatus) -> Result<()> {
    let found = source.describe_cluster().await?.id;
    if found != ended.source_cluster_id {
        return rejected(format!("the address leads to cluster {found:?}, not to the link's source {:?}", ended.source_cluster_id));
    }
    Ok(())
}

/// Proves that the source can reach this cluster, before anything is deleted.
async fn create_empty_link(source: &Admin, ended: &LinkStatus, back: link::SourceSettings, is_mutual: bool) -> Result<()> {
    let mut selection = ended.selection.clone();
    (selection.topics, selection.exclude) = (NO_TOPICS.to_owned(), String::new());
    selection.acls &= !is_mutual;
    selection.quotas &= !is_mutual;
    let remedy = if back.options.is_empty() { "; if this cluster needs TLS or a login, add --reverse-config" } else { "" };
    let create = LinkRequest::Create { name: ended.name.clone(), source: back, selection, bytes_per_second: 0 };
    let created = link::call(source, &create).await.map(drop);
    created.map_err(|error| Failure::Rejected(format!("the source cannot link this cluster, so nothing was deleted: {error}{remedy}")))
}

/// Restores the options of the source's topics, and removes the link that has ended.
async fn finish(source: &Admin, own: &Admin, ended: &LinkStatus, options: &LocalOptions, context: &mut Context) -> Result<()> {
    let refused = options.restore(source, own).await?;
    link::call(own, &LinkRequest::Delete { name: ended.name.clone(), with_topics: false }).await?;
    outln!(context, "\nLink {} now belongs to the former source, and copies this cluster. Promote it there to move back.", ended.name);
    options.forget(source, context).await;
    match join(refused, "; ") {
        refused if refused.is_empty() => Ok(()),
        refused => rejected(format!("the link is reversed, but the source has refused the former options of some topics: {refused}")),
    }
}

/// The link that an interrupted command has created in the source.
async fn earlier_attempt(source: &Admin, own: &Admin, ended: &LinkStatus) -> Result<Option<LinkStatus>> {
    let links = link::call(source, &LinkRequest::Status { name: None }).await?;
    let own_id = own.describe_cluster().await?.id;
    match links.into_iter().find(|link| link.name == ended.name) {
        Some(other) if other.source_cluster_id != own_id || other.is_finished() => {
            rejected(format!("the source has another link named {}; delete it there first", ended.name))
        }
        earlier => Ok(earlier),
    }
}

/// The source's topics that the link selects and has never copied.
async fn uncopied_topics(source: &Admin, ended: &LinkStatus) -> Result<Vec<String>> {
    let (linked, filter) = (linked_topics(ended)?, filter_of(ended)?);
    let names = source.list_topics().await?.into_iter().filter(|topic| !topic.internal).map(|topic| topic.name);
    Ok(names.filter(|name| filter.selects(name) && !linked.contains(name)).collect())
}

/// The link's topics that the source still has. Fails if the new link would find another name taken.
async fn topics_to_delete(source: &Admin, own: &Admin, ended: &LinkStatus) -> Result<Vec<String>> {
    let names = async |admin: &Admin| -> Result<BTreeSet<String>> {
        Ok(admin.list_topics().await?.into_iter().filter(|topic| !topic.internal).map(|topic| topic.name).collect_by_insert())
    };
    let linked = linked_topics(ended)?;
    let filter = filter_of(ended)?;
    let (theirs, ours) = (names(source).await?, names(own).await?);
    let clashes: Vec<&String> = theirs.intersection(&ours).filter(|name| filter.selects(name) && !linked.contains(*name)).collect();
    if !clashes.is_empty() {
        return rejected(format!(
            "both clusters have topics that the link did not copy ({}); delete them in one of the two",
            join(clashes, ", ")
        ));
    }
    // By name, because the list omits the topics that the user may not describe.
    let unlisted: Vec<String> = linked.difference(&theirs).cloned().collect();
    for (name, described) in if unlisted.is_empty() { Default::default() } else { source.describe_topics(&unlisted).await? } {
        match described {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
            Err(error) => return rejected(format!("nothing was deleted, because topic {name} of the source cannot be compared: {error}")),
            Ok(_) => return rejected(format!("nothing was deleted, because the source's brokers disagree on topic {name}; try again")),
        }
    }
    Ok(linked.intersection(&theirs).cloned().collect())
}

/// Two links that copied ACLs in opposite directions would restore each other's revocations.
async fn copies_settings_from(own: &Admin, source_id: &str) -> Result<bool> {
    let links = link::call(own, &LinkRequest::Status { name: None }).await?;
    let mut running = links.iter().filter(|link| !link.is_finished() && link.source_cluster_id == source_id);
    Ok(running.any(|link| link.selection.acls || link.selection.quotas))
}

pub(super) fn filter_of(link: &LinkStatus) -> Result<TopicFilter> {
    TopicFilter::new(&link.selection.topics, &link.selection.exclude).map_err(Failure::Rejected)
}

/// The topics of `ended` that the new link will select.
fn linked_topics(ended: &LinkStatus) -> Result<BTreeSet<String>> {
    let filter = filter_of(ended)?;
    Ok(ended.partitions.iter().map(|partition| partition.topic.clone()).filter(|name| filter.selects(name)).collect_by_insert())
}

/// Fails if the source would admit someone whom this cluster refuses. A link that copies ACLs adds the missing denials itself.
async fn check_acls(source: &Admin, own: &Admin, topics: &[String], copies_acls: bool) -> Result<()> {
    let topics: BTreeSet<String> = topics.iter().cloned().collect_by_insert();
    let applies = |acl: &Acl| acl.resource.kind != AclResourceType::Topic || covers(&acl.resource, &topics);
    let read = async |admin: &Admin| match admin.describe_acls(&AclFilter::any()).await {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Ok(BTreeSet::new()),
        acls => acls.map(|acls| acls.into_iter().filter(applies).collect_by_insert::<BTreeSet<Acl>>()),
    };
    let (theirs, ours) = (read(source).await?, read(own).await?);
    let revoked = theirs.difference(&ours).filter(|acl| acl.permission == AclPermissionType::Allow);
    let denied = ours.difference(&theirs).filter(|acl| acl.permission == AclPermissionType::Deny && !copies_acls);
    let describe = |acl: &Acl| {
        format!("{:?} {:?} on {:?} {:?} to {:?}", acl.permission, acl.operation, acl.resource.kind, acl.resource.name, acl.principal)
    };
    match join(revoked.chain(denied).map(describe), ", ") {
        differing if differing.is_empty() => Ok(()),
        differing => rejected(format!(
            "nothing was deleted, because the source grants what this cluster does not ({differing}); correct its ACLs, or add --keep-acls"
        )),
    }
}

pub(super) async fn remove_fences(source: &Admin, ended: &LinkStatus) -> Result<()> {
    for topic in linked_topics(ended)?.iter().filter(|_| ended.may_have_fenced_source) {
        let acl = fence(topic);
        let filter = AclFilter::any().resource(&acl.resource).principal(acl.principal).host(acl.host);
        source.delete_acls(&filter.operation(acl.operation).permission(acl.permission)).await?;
    }
    Ok(())
}

pub(super) async fn ends_of(source: &Admin, topics: &[String]) -> Result<Offsets> {
    let mut partitions = Vec::new();
    if !topics.is_empty() {
        for (name, topic) in source.describe_topics(topics).await? {
            partitions.extend(topic?.partitions.iter().map(|partition| TopicPartition::new(&name, partition.index)));
        }
    }
    Ok(look_up(source, &partitions, OffsetSpec::Latest).await?)
}

/// The ends of the source's `topics` once their open transactions have ended.
async fn settled_ends(source: &Admin, settings: &Settings, flags: &str, topics: &[String], context: &mut Context) -> Result<Offsets> {
    let cluster = Cluster { name: "the source", flags, reader: Reader::of(settings)? };
    open_transactions::wait(cluster, ends_of(source, topics).await?, context).await?;
    ends_of(source, topics).await
}

/// Returns whether this cluster lacks a record of `topics` or a group offset, which a deleted topic loses too.
async fn compare(source: &Side, own: &Side, ended: &LinkStatus, topics: &[String], context: &mut Context) -> Result<bool> {
    let mut scope = ended.clone();
    NO_TOPICS.clone_into(&mut scope.selection.topics);
    ".*".clone_into(&mut scope.selection.groups);
    scope.partitions.retain(|partition| topics.binary_search(&partition.topic).is_ok());
    let mut report = verify::compare(source, own, &scope, Depth::Full, context).await?;
    let copied_groups = whole_names(&ended.selection.groups).map_err(Failure::Rejected)?;
    for group in report.items.iter_mut().filter(|item| item.subject == Subject::Groups) {
        if !copied_groups.is_match(&group.name) && group.verdict != Verdict::Unchecked {
            (group.verdict, group.detail) = (Verdict::Different, "the link does not select it, so it would lose its offsets".to_owned());
        }
    }
    let is_deleted =
        |item: &Item| item.subject.is_contents() || [Subject::Topics, Subject::Ranges, Subject::Groups].contains(&item.subject);
    report.items.retain(is_deleted);
    verify::print_text(context, &report);
    if report.count(Verdict::Unchecked) > 0 {
        return rejected("nothing was deleted, because some of the source's records or groups could not be compared");
    }
    Ok(report.count(Verdict::Different) > 0)
}

/// Deletes `topics` in the source unless they have grown beyond `ends`, and lets its link copy them.
async fn replace_topics(source: &Admin, own: &Admin, ended: &LinkStatus, topics: &[String], ends: &Offsets) -> Result<()> {
    let select = |topics: &str| LinkRequest::Select {
        name: ended.name.clone(),
        topics: Some(topics.to_owned()),
        exclude: Some(ended.selection.exclude.clone()),
        groups: None,
    };
    // A source of an earlier release refuses this request, and must do so before the deletion.
    link::call(source, &select(NO_TOPICS)).await?;
    let probed = link::call(source, &LinkRequest::Status { name: Some(ended.name.clone()) }).await?;
    if let Some(stopped) = probed.iter().flat_map(|link| &link.findings).find(|finding| finding.kind == link::FindingKind::Stopped) {
        return rejected(format!("nothing was deleted, because the source's new link has stopped: {}", stopped.message));
    }
    if topics_to_delete(source, own, ended).await? != topics || ends_of(source, topics).await? != *ends {
        return rejected(
            "nothing was deleted, because the topics changed during the comparison; stop any producers of the source, and run the command again",
        );
    }
    if !topics.is_empty() {
        for (_, deleted) in source.try_delete_topics(topics).await? {
            deleted.or_else(|error| if error.code() == Some(ErrorCode::UnknownTopicOrPartition) { Ok(()) } else { Err(error) })?;
        }
    }
    remove_fences(source, ended).await?;
    link::call(source, &select(&ended.selection.topics)).await?;
    Ok(())
}
