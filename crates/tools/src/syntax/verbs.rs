//! Translates rpk's `group seek` and `acl` commands to the tools that do the same.

use std::ffi::OsString;

use clap::{Arg, Command};

/// Rewrites the arguments after `group seek` for `consumer-groups`. As in rpk, the offsets are committed unless `--dry-run` is given.
pub(super) fn seek(arguments: Vec<OsString>) -> Vec<OsString> {
    let (mut words, mut arguments) = (vec![OsString::from("--reset-offsets")], arguments.into_iter());
    let mut is_by_offset = false;
    while let Some(word) = arguments.next() {
        let text = word.to_string_lossy().into_owned();
        let (flag, attached) = text.split_once('=').map_or((text.as_str(), None), |(flag, value)| (flag, Some(value.to_owned())));
        let value = || attached.or_else(|| Some(arguments.next()?.to_string_lossy().into_owned())).unwrap_or_default();
        match flag {
            "--to" => {
                let flag = target(&value());
                is_by_offset = flag.starts_with("--up-to-offset") || flag.starts_with("--shift-by");
                words.push(flag.into());
            }
            "--topics" => words.extend(topics(&value()).iter().map(|topic| format!("--topic={topic}").into())),
            _ => words.push(word),
        }
    }
    let has = |flags: &[&str]| words.iter().any(|word| flags.iter().any(|flag| word.as_encoded_bytes().starts_with(flag.as_bytes())));
    // An offset belongs to one partition, so it applies to all of them only on request.
    let all_topics = (!is_by_offset && !has(&["--skip", "--topic", "-t", "--all-topics", "--from-file"])).then_some("--all-topics");
    let execute = (!has(&["--dry-run", "--execute"])).then_some("--execute");
    words.splice(1..1, all_topics.into_iter().chain(execute).map(OsString::from));
    words
}

/// Adds the flags that [`seek`] translates, for the help.
pub(super) fn describe_seek(parser: Command) -> Command {
    let to =
        Arg::new("to").long("to").value_name("WHERE").help("start, end, an offset, +N or -N offsets, a time, or a duration before now");
    let topics =
        Arg::new("topics").long("topics").value_name("TOPIC,...").help("Only these, such as a,b:0,1 [default: all of the group's]");
    let parser = parser.args([to.display_order(0), topics.display_order(0)]);
    let parser = parser.mut_arg("dry_run", |flag| flag.help("Print the new offsets without committing them"));
    parser.about("Move a group in every partition of its topics, and print its previous offsets. A group with members needs --live")
}

/// Splits `a,b:0,1` into `a` and `b:0,1`.
fn topics(list: &str) -> Vec<String> {
    let mut topics: Vec<String> = Vec::new();
    for item in list.split(',') {
        match topics.last_mut().filter(|last| last.contains(':') && item.parse::<u32>().is_ok()) {
            Some(last) => *last = format!("{last},{item}"),
            None => topics.push(item.to_owned()),
        }
    }
    topics
}

fn target(value: &str) -> String {
    match value {
        "start" | "earliest" => "--to-earliest".to_owned(),
        "end" | "latest" => "--to-latest".to_owned(),
        _ if value.parse::<i64>().is_ok() && value.starts_with(['+', '-']) => format!("--shift-by={value}"),
        _ if value.parse::<i64>().is_ok() && crate::time::epoch_ms(value).is_none() => format!("--up-to-offset={value}"),
        _ if crate::units::millis(value).is_some() => format!("--by-duration={value}"),
        _ => {
            let time = crate::time::epoch_ms(value).and_then(chrono::DateTime::from_timestamp_millis);
            format!("--to-datetime={}", time.map_or_else(|| value.to_owned(), |time| time.format("%Y-%m-%dT%H:%M:%S%.3fZ").to_string()))
        }
    }
}

/// Rewrites the arguments after `acl` for `acls`.
pub(super) fn acl(mut arguments: Vec<OsString>) -> Vec<OsString> {
    match arguments.first_mut() {
        Some(verb) if verb == "create" => *verb = "add".into(),
        Some(verb) if verb == "delete" => *verb = "remove".into(),
        _ => {}
    }
    arguments
}
