//! The short help of each verb: its usage, an example, and only the flags that apply to it. `--help-all` prints a tool's whole help.

use clap::{Arg, Command};

use super::words::verbs;

struct Page {
    tool: &'static str,
    /// Empty for a tool without verbs.
    verb: &'static str,
    /// What follows the verb in the usage line. A subcommand has its own usage.
    operands: &'static str,
    /// Command lines without the leading `milena`, separated by line ends.
    examples: &'static str,
}

const fn page(tool: &'static str, verb: &'static str, operands: &'static str, examples: &'static str) -> Page {
    Page { tool, verb, operands, examples }
}

#[rustfmt::skip]
const PAGES: &[Page] = &[
    page("topics", "list", "[NAME]...", "topics list"),
    page("topics", "describe", "[NAME]...", "topics describe orders\ntopics describe --under-replicated-partitions"),
    page("topics", "create", "NAME...", "topics create orders -p 6 -r 3 -c retention.ms=7d"),
    page("topics", "alter", "NAME...", "topics alter orders -c retention.ms=30d\ntopics alter orders -p 12\ntopics alter orders --replication-factor 3"),
    page("topics", "delete", "NAME...", "topics delete orders"),
    page("groups", "list", "", "group list\ngroup list --topic orders"),
    page("consumer-groups", "list", "", "consumer-groups list --state"),
    page("consumer-groups", "describe", "GROUP...", "group describe billing\ngroup describe billing --members"),
    page("consumer-groups", "delete", "GROUP...", "group delete billing"),
    page("consumer-groups", "seek", "GROUP --to WHERE", "group seek billing --to end\ngroup seek billing --to 1h --topics orders --dry-run\ngroup seek billing --skip 1041 --topics orders:2 --live"),
    page("consumer-groups", "reset-offsets", "GROUP...", "group reset-offsets billing --topic orders --shift-by -10 --execute"),
    page("consumer-groups", "delete-offsets", "GROUP --topic TOPIC", "group delete-offsets billing --topic orders"),
    page("share-groups", "list", "", "share-groups list"),
    page("share-groups", "describe", "GROUP...", "share-groups describe workers"),
    page("share-groups", "delete", "GROUP...", "share-groups delete workers"),
    page("share-groups", "reset-offsets", "GROUP", "share-groups reset-offsets workers --topic jobs --to-earliest --execute"),
    page("share-groups", "delete-offsets", "GROUP --topic TOPIC", "share-groups delete-offsets workers --topic jobs"),
    page("streams-groups", "list", "", "streams-groups list"),
    page("streams-groups", "describe", "GROUP...", "streams-groups describe counter"),
    page("streams-groups", "delete", "GROUP...", "streams-groups delete counter"),
    page("streams-groups", "reset-offsets", "GROUP", "streams-groups reset-offsets counter --all-input-topics --to-earliest --execute"),
    page("streams-groups", "delete-offsets", "GROUP", "streams-groups delete-offsets counter --input-topic words"),
    page("configs", "describe", "[TOPIC]", "configs describe orders\nconfigs describe --broker 1 --all"),
    page("configs", "alter", "[TOPIC]", "configs alter orders --add-config retention.ms=7d\nconfigs alter orders --delete-config retention.ms"),
    page("acls", "list", "", "acls list --topic orders"),
    page("acls", "add", "", "acls add --allow-principal User:billing --consumer --topic orders --group billing"),
    page("acls", "remove", "", "acls remove --allow-principal User:billing --operation Read --topic orders"),
    page("dead-letters", "list", "<--topic TOPIC|--group GROUP>", "dead-letters list --topic orders-dlt\ndead-letters list --group workers"),
    page("dead-letters", "replay", "<--topic TOPIC|--group GROUP>", "dead-letters replay --topic orders-dlt --source-topic orders\ndead-letters replay --group workers"),
    page("tokens", "create", "", "tokens create --max-life-time-period 7d"),
    page("tokens", "describe", "", "tokens describe"),
    page("tokens", "renew", "--hmac HMAC", "tokens renew --hmac HMAC --renew-time-period 1d"),
    page("tokens", "expire", "--hmac HMAC", "tokens expire --hmac HMAC --expiry-time-period -1"),
    page("reassign", "list", "", "reassign list"),
    page("reassign", "generate", "", "reassign generate --topics-to-move-json-file topics.json --broker-list 1,2,3"),
    page("reassign", "execute", "", "reassign execute --reassignment-json-file plan.json --throttle 50MB"),
    page("reassign", "verify", "", "reassign verify --reassignment-json-file plan.json"),
    page("reassign", "cancel", "", "reassign cancel --reassignment-json-file plan.json"),
    page("log-dirs", "describe", "", "log-dirs describe --topic-list orders"),
    page("client-metrics", "list", "", "client-metrics list"),
    page("client-metrics", "describe", "", "client-metrics describe --name producers"),
    page("client-metrics", "alter", "", "client-metrics alter --name producers --metrics org.apache.kafka.producer."),
    page("client-metrics", "delete", "--name NAME", "client-metrics delete --name producers"),
    page("connectors", "list", "", "connectors list --url http://worker-1:8083"),
    page("connectors", "show", "", "connectors show archive"),
    page("connectors", "create", "", "connectors create archive.json\nconnectors create --name archive -c connector.class=FileStreamSink -c topics=orders"),
    page("connectors", "update", "", "connectors update archive -c tasks.max=4"),
    page("connectors", "pause", "", "connectors pause archive"),
    page("connectors", "resume", "", "connectors resume archive"),
    page("connectors", "stop", "", "connectors stop archive"),
    page("connectors", "restart", "", "connectors restart archive --task 0"),
    page("connectors", "delete", "", "connectors delete archive"),
    page("schemas", "list", "", "schemas list orders-value"),
    page("schemas", "get", "", "schemas get orders-value 2"),
    page("schemas", "register", "", "schemas register orders-value order.avsc\nschemas register orders-value protos/shop/order.proto -I protos"),
    page("schemas", "check", "", "schemas check orders-value order.avsc"),
    page("schemas", "delete", "", "schemas delete orders-value 2"),
    page("schemas", "compatibility", "", "schemas compatibility orders-value --set FULL"),
    page("schemas", "mode", "", "schemas mode --set READONLY"),
    page("schemas", "import", "", "schemas import --from http://old-registry:8081"),
    page("user", "create", "", "user create billing --password-stdin"),
    page("user", "update", "", "user update billing --password-stdin"),
    page("user", "list", "", "user list"),
    page("user", "delete", "", "user delete billing"),
    page("profile", "create", "", "profile create prod -b broker-1:9092"),
    page("profile", "set", "", "profile set prod --set schema.registry.url=http://broker-1:8081"),
    page("profile", "use", "", "profile use prod"),
    page("profile", "list", "", "profile list"),
    page("profile", "show", "", "profile show prod"),
    page("profile", "delete", "", "profile delete prod"),
    page("transactions", "list", "", "transactions list"),
    page("transactions", "describe", "", "transactions describe --transactional-id billing-1"),
    page("transactions", "describe-producers", "", "transactions describe-producers --topic orders --partition 0"),
    page("transactions", "blocking", "", "transactions blocking"),
    page("transactions", "find-hanging", "", "transactions find-hanging --topic orders"),
    page("transactions", "abort", "", "transactions abort --topic orders --partition 0 --start-offset 17"),
    page("quorum", "describe", "", "quorum describe --status"),
    page("features", "describe", "", "features describe"),
];

/// The flags in the short help of the commands that have many. The connection flags are always shown.
#[rustfmt::skip]
const MAIN_FLAGS: [(&str, &[&str]); 3] = [
    ("produce", &["input", "partition", "key", "key-separator", "header", "compression-codec", "value-schema", "key-schema", "registry"]),
    ("consume", &[
        "group", "partition", "offset", "from-beginning", "to-end", "last", "since", "until", "max-messages", "output", "format-string",
        "where", "fields", "isolation-level", "decode", "proto", "value-message", "registry", "skip-message-on-error",
    ]),
    ("seek", &["to", "topics", "all-topics", "skip", "live", "live-timeout", "remove-late", "from-file", "dry-run", "output"]),
];
const CONNECTION_FLAGS: [&str; 4] = ["bootstrap-server", "command-config", "command-property", "profile"];

/// Adds an example to each subcommand of `tool` that has a page.
pub(super) fn with_examples(tool: &str, parser: Command) -> Command {
    parser.mut_subcommands(|subcommand| match find(tool, subcommand.get_name()) {
        Some(page) => subcommand.after_help(page.examples()),
        None => subcommand,
    })
}

/// The parser of `tool` with the help of `verb`. `program` is the command as it was typed, with the verb.
pub(crate) fn shorten(tool: &str, verb: Option<&str>, program: &str, parser: Command) -> Command {
    let more = format!("Run '{program} --help-all' for every option.");
    let Some(page) = verb.and_then(|verb| find(tool, verb)) else {
        return match MAIN_FLAGS.iter().any(|(name, _)| *name == tool) {
            true => {
                let examples = parser.get_after_help().map(ToString::to_string).unwrap_or_default();
                only_main_flags(tool, parser).after_help(format!("{examples}\n\n{more}"))
            }
            false => list_of_verbs(tool, program, parser),
        };
    };
    let usage = [program, page.operands, "[OPTIONS]"].into_iter().filter(|part| !part.is_empty());
    let parser = parser.override_usage(Vec::from_iter(usage).join(" ")).after_help(page.examples());
    if page.verb == "seek" {
        return only_main_flags("seek", super::verbs::describe_seek(parser)).after_help(format!("{}\n\n{more}", page.examples()));
    }
    let action = action_flag(&parser, page.verb).expect("a verb is a flag of its tool").clone();
    // The groups that flags name exist only in a built parser.
    let mut built = parser.clone();
    built.build();
    let excludes =
        |one: &Arg, other: &Arg| !one.is_global_set() && built.get_arg_conflicts_with(one).iter().any(|it| it.get_id() == other.get_id());
    let actions = built.get_groups().filter(|group| group.get_id() == "action").flat_map(|group| group.get_args());
    let foreign = parser.get_arguments().filter(|flag| excludes(&action, flag) || excludes(flag, &action)).map(Arg::get_id);
    let hidden = Vec::from_iter(foreign.chain(actions).chain([action.get_id()]).cloned());
    let about = action.get_help().map(ToString::to_string).unwrap_or_default();
    parser.about(about).long_about(None).mut_args(|flag| if hidden.contains(flag.get_id()) { flag.hide(true) } else { flag })
}

/// The help of a tool whose verb is still missing lists the verbs instead of the flags of all of them.
fn list_of_verbs(tool: &str, program: &str, parser: Command) -> Command {
    let own = verbs(&parser);
    if own.is_empty() {
        return parser;
    }
    let summary = |verb: &str| action_flag(&parser, verb).and_then(Arg::get_help).map(ToString::to_string).unwrap_or_default();
    let mut rows = Vec::from_iter(own.iter().map(|verb| (*verb, summary(verb))));
    let routed = super::words::ROUTED_VERBS.iter().filter(|(owner, ..)| *owner == tool);
    rows.extend(routed.map(|(_, verb, summary)| (*verb, (*summary).to_owned())));
    let rows: String = rows.iter().map(|(verb, summary)| format!("  {verb:16}{summary}\n")).collect();
    let examples = own.iter().filter_map(|verb| find(tool, verb)?.examples.lines().next()).take(3);
    let examples: String = examples.map(|example| format!("  milena {example}\n")).collect();
    parser.help_template(format!(
        "{{about}}\n\nUsage: {program} <COMMAND> [OPTIONS]\n\nCommands:\n{rows}\nExamples:\n{examples}\n\
         Run '{program} COMMAND --help' for the options of a command, such as --bootstrap-server, or '{program} --help-all' for all.\n"
    ))
}

fn only_main_flags(name: &str, parser: Command) -> Command {
    let shown = MAIN_FLAGS.iter().filter(|(own, _)| *own == name).flat_map(|(_, flags)| *flags).chain(&CONNECTION_FLAGS);
    let shown = Vec::from_iter(shown.copied());
    parser.mut_args(|flag| match flag.get_long() {
        Some(long) if !shown.contains(&long) => flag.hide(true),
        _ => flag.help_heading(None),
    })
}

fn action_flag<'a>(parser: &'a Command, verb: &str) -> Option<&'a Arg> {
    parser.get_arguments().find(|flag| flag.get_long() == Some(verb))
}

fn find(tool: &str, verb: &str) -> Option<&'static Page> {
    PAGES.iter().find(|page| page.tool == tool && page.verb == verb)
}

impl Page {
    fn examples(&self) -> String {
        let lines: String = self.examples.lines().map(|line| format!("\n  milena {line}")).collect();
        format!("Example{}:{lines}", crate::arguments::plural(self.examples.lines().count()))
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::catalog::TOOLS;
    use crate::syntax::words::{rewrite, route};

    #[test]
    fn every_verb_has_a_short_page_whose_examples_parse() {
        let mut failures = Vec::new();
        for tool in TOOLS {
            let parser = tool.milena_parser();
            for verb in verbs(&parser) {
                assert!(find(tool.name, verb).is_some(), "{} {verb} has no page", tool.name);
                let help = shorten(tool.name, Some(verb), "milena a b", parser.clone()).render_help().to_string();
                assert!(help.contains("Usage: milena a b") && help.lines().all(|line| line.trim() != format!("--{verb}")), "{help}");
            }
            for example in PAGES.iter().filter(|page| page.tool == tool.name).flat_map(|page| page.examples.lines()) {
                let words = route(format!("milena {example}").split(' ').map(OsString::from).collect());
                assert_eq!(words[1], tool.name, "{example}");
                let arguments = rewrite(tool.name, &parser, &words[2..]).unwrap().words;
                let parsed = parser.clone().no_binary_name(true).try_get_matches_from(arguments);
                failures.extend(parsed.err().map(|error| format!("{example}: {error}")));
            }
        }
        assert!(failures.is_empty(), "{}", failures.concat());
    }
}
