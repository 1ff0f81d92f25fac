//! The commands that save the records which a failover has left in the source.

use milena_admin::health::SCHEMAS_TOPIC;
use milena_admin::link::LinkStatus;
use milena_admin::partitions::Offsets;
use milena_client::TopicPartition;

use super::report::printable;
use crate::connect::Connection;
use crate::context::Context;

const COMMANDS_LISTED_MAX: usize = 50;

/// The flags with which a printed command reaches each cluster. Each flag follows a space.
pub(super) struct Flags {
    pub(super) own: String,
    pub(super) source: String,
}

impl Flags {
    /// The command that saves the committed records which the flags in `offsets` select. `redirection` is `>` or `>>`.
    pub(super) fn save_command(&self, partition: &TopicPartition, offsets: &str, redirection: &str) -> String {
        format!(
            "  milena consume {} --partition {} {offsets} --output json{} {redirection} {partition}.jsonl",
            partition.topic(),
            partition.partition(),
            self.source
        )
    }

    pub(super) fn resend_advice(&self) -> String {
        format!(
            "`milena produce TOPIC --partition PARTITION --input json{} < FILE` sends a file to this cluster. Its records then follow the \
             newer ones, so in a compacted topic they replace newer values.",
            self.own
        )
    }
}

/// The flags with which this command has reached its cluster.
pub(super) fn own_flags(connection: &Connection, context: &Context) -> String {
    let file = connection.command_config.as_ref().map(|path| path.to_string_lossy().into_owned());
    let given = [("--bootstrap-server", &connection.bootstrap_server), ("--command-config", &file), ("--profile", &context.profile)];
    given.into_iter().filter_map(|(flag, value)| Some(format!(" {flag} {}", shell_word(value.as_ref()?)))).collect()
}

/// Prints the commands that save what the source has beyond the copies. `ends` are the source's. Returns whether there are any.
pub(super) fn print_commands(flags: &Flags, ended: &LinkStatus, ends: &Offsets, context: &mut Context) -> bool {
    let mut first_lost = Offsets::new();
    for row in &ended.partitions {
        first_lost.extend(row.copy_end.map(|end| (TopicPartition::new(&row.topic, row.partition), end)));
    }
    for open in ended.losses.iter().flat_map(|losses| &losses.open_transactions) {
        first_lost.entry(TopicPartition::new(&open.topic, open.partition)).and_modify(|first| *first = open.first_offset.min(*first));
    }
    // The copy of a stopped partition may be of other records.
    for stop in ended.losses.iter().flat_map(|losses| &losses.stopped) {
        first_lost.remove(&TopicPartition::new(&stop.topic, stop.partition));
    }
    let command = |(partition, end): (&TopicPartition, &i64)| {
        let first = first_lost.get(partition).copied();
        let offset = first.map_or_else(|| "earliest".to_owned(), |first| first.to_string());
        (first.unwrap_or(0) < *end).then(|| flags.save_command(partition, &format!("--offset {offset} --to-end"), ">"))
    };
    // Records of the registry that are sent again overwrite newer versions. `schemas import` restores those schemas.
    let commands: Vec<String> = ends.iter().filter(|(partition, _)| partition.topic() != SCHEMAS_TOPIC).filter_map(command).collect();
    if commands.is_empty() {
        return false;
    }
    outln!(context, "\nThese commands save the records that never reached this cluster:");
    commands.iter().take(COMMANDS_LISTED_MAX).for_each(|command| outln!(context, "{command}"));
    if commands.len() > COMMANDS_LISTED_MAX {
        let more = commands.len() - COMMANDS_LISTED_MAX;
        outln!(context, "  and {more} more, whose offsets `milena link status {} --partitions` lists under COPY-END", ended.name);
    }
    outln!(context, "{}", flags.resend_advice());
    true
}

/// Quotes `text` if a shell would not take it as one literal word.
pub(super) fn shell_word(text: &str) -> String {
    let is_plain = text.chars().all(|character| character.is_ascii_alphanumeric() || "-_.,:/".contains(character));
    if is_plain { text.to_owned() } else { format!("'{}'", printable(text).replace('\'', r"'\''")) }
}
