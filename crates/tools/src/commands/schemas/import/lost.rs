//! `milena schemas import --id`: adds single schemas to a registry that has gone on without them, as after a failover.
//!
//! If a subject has gained other versions meanwhile, a restored schema follows them as a soft-deleted version. Its ID is then readable,
//! and the subject's latest version stays.

use std::collections::{BTreeMap, BTreeSet};

use milena_schema::client::{Method, RegistryClient};
use milena_support::CollectByInsert;
use serde_json::json;

use super::{Arguments, Place, Version, Versions, context_of, place_of, post, references_first, text};
use crate::context::Context;
use crate::failure::{Result, rejected};
use crate::schemas::failure;

/// A version as the target gets it.
struct Addition {
    place: Place,
    version: Version,
}

pub(super) fn restore(
    arguments: &Arguments,
    wanted: &Versions,
    present: &Versions,
    target: &RegistryClient,
    context: &mut Context,
) -> Result<()> {
    if let Some(id) = arguments.ids.iter().find(|id| wanted.values().all(|version| version.id != **id)) {
        return rejected(format!("nothing was imported, because the source has no schema with ID {id}"));
    }
    let additions = plan(&arguments.ids, wanted, present)?;
    if !arguments.dry_run && !additions.is_empty() {
        let subjects: BTreeSet<&str> = additions.iter().map(|addition| addition.place.0.as_str()).collect_by_insert();
        let modes = subjects.into_iter().map(|subject| Ok((subject, own_mode(target, subject)?))).collect::<Result<Vec<_>>>()?;
        let stored = modes.iter().try_for_each(|(subject, _)| set_mode(target, subject, Some("IMPORT")));
        let stored = stored.and_then(|()| store(target, &additions, context));
        let reset = modes.iter().try_for_each(|(subject, mode)| set_mode(target, subject, mode.as_deref()));
        stored.and(reset)?;
    }
    let verb = if arguments.dry_run { "Would import" } else { "Imported" };
    for Addition { place: (subject, number), version } in &additions {
        let remark =
            if version.is_deleted { ". It is soft-deleted, so records with that ID are readable and the latest version stays" } else { "" };
        outln!(context, "{verb} ID {} as version {number} of {subject:?}{remark}.", version.id);
    }
    if additions.is_empty() {
        outln!(context, "The target has these schemas already.");
    }
    Ok(())
}

/// The additions, each after those that it refers to.
fn plan(ids: &[i64], wanted: &Versions, present: &Versions) -> Result<Vec<Addition>> {
    let is_in = |versions: &Versions, subject: &str, id: i64| versions.iter().any(|((other, _), it)| other == subject && it.id == id);
    let last_number = |versions: &Versions, subject: &str| versions.keys().filter(|(other, _)| other == subject).map(|(_, it)| *it).max();
    let mut additions: Vec<Addition> = Vec::new();
    let mut renumbered = BTreeMap::<&Place, i64>::new();
    for place @ (subject, number) in references_first(wanted) {
        let mut version = wanted[place].clone();
        if !ids.contains(&version.id) || is_in(present, subject, version.id) {
            continue;
        }
        let mut with_id = present.iter().filter(|((other, _), it)| it.id == version.id && context_of(other) == context_of(subject));
        if with_id.any(|(_, other)| other.definition.text != version.definition.text) {
            return rejected(format!("nothing was imported, because ID {} of {subject:?} is another schema in the target", version.id));
        }
        for reference in &mut version.definition.references {
            let referenced = place_of(reference, subject);
            let id = wanted.get(&referenced).map(|it| it.id);
            let stored =
                present.iter().find(|((other, _), it)| *other == referenced.0 && Some(it.id) == id).map(|((_, number), _)| *number);
            let Some(number) = stored.or(renumbered.get(&referenced).copied()) else {
                let other = id.map_or_else(|| "a schema".to_owned(), |id| format!("ID {id}"));
                return rejected(format!("nothing was imported, because ID {} refers to {other}, which the target lacks", version.id));
            };
            // A live version may not refer to a soft-deleted one.
            version.is_deleted |= number != referenced.1;
            reference.version = i32::try_from(number).unwrap_or(i32::MAX);
        }
        let has_diverged = present.iter().any(|((other, _), it)| other == subject && !is_in(wanted, subject, it.id));
        let added = additions.iter().filter(|it| it.place.0 == *subject).map(|it| it.place.1).max();
        let next = last_number(present, subject).max(added).map_or(1, |last| last + 1);
        let is_displaced = has_diverged || present.contains_key(place);
        version.is_deleted |= is_displaced;
        let number = if is_displaced { next } else { *number };
        renumbered.insert(place, number);
        additions.push(Addition { place: (subject.clone(), number), version });
    }
    Ok(additions)
}

fn store(target: &RegistryClient, additions: &[Addition], context: &mut Context) -> Result<()> {
    let mut stored = 0;
    let posted = additions.iter().try_for_each(|addition| {
        post(target, &addition.place, &addition.version, context)?.map_err(failure)?;
        stored += 1;
        Ok(())
    });
    // Also after a failure, so that no restored schema stays the latest version.
    for Addition { place: (subject, number), .. } in additions[..stored].iter().rev().filter(|it| it.version.is_deleted) {
        target.request(Method::DELETE, &["subjects", subject, "versions", &number.to_string()], &[], None).map_err(failure)?;
    }
    posted
}

/// `None` if the subject has the mode of its context.
fn own_mode(target: &RegistryClient, subject: &str) -> Result<Option<String>> {
    match target.request(Method::GET, &["mode", subject], &[], None) {
        Ok(mode) => Ok(Some(text(&mode["mode"]).to_owned())),
        Err(error) if matches!(error.kind(), milena_schema::ErrorKind::Registry(40401 | 40409)) => Ok(None),
        Err(error) => Err(failure(error)),
    }
}

fn set_mode(target: &RegistryClient, subject: &str, mode: Option<&str>) -> Result<()> {
    let response = match mode {
        Some(mode) => target.request(Method::PUT, &["mode", subject], &[("force", "true")], Some(&json!({ "mode": mode }))),
        None => target.request(Method::DELETE, &["mode", subject], &[], None),
    };
    response.map(drop).map_err(failure)
}

#[cfg(test)]
mod tests {
    use milena_schema::{Definition, Format, Reference};

    use super::*;

    /// Each entry is a subject, a version number, an ID, and the version of `a` that it refers to.
    fn versions(entries: &[(&str, i64, i64, Option<i32>)]) -> Versions {
        let version = |&(subject, number, id, refers_to): &(&str, i64, i64, Option<i32>)| {
            let mut definition = Definition::new(Format::Avro, format!("schema {id}"));
            definition.references.extend(refers_to.map(|version| Reference { name: "a".to_owned(), subject: "a".to_owned(), version }));
            ((subject.to_owned(), number), Version { id, definition, guid: None, is_deleted: false })
        };
        entries.iter().map(version).collect()
    }

    #[test]
    fn a_subject_that_changed_on_both_sides_keeps_its_latest_version() {
        let wanted = versions(&[("a", 1, 1, None), ("a", 2, 2, None), ("a", 3, 3, None), ("b", 1, 4, Some(2)), ("c", 1, 5, Some(1))]);
        let present = versions(&[("a", 1, 1, None), ("a", 2, 900, None)]);
        let planned = plan(&[2, 3, 4, 5], &wanted, &present).unwrap();
        let describe = |it: &Addition| {
            let references = Vec::from_iter(it.version.definition.references.iter().map(|it| it.version));
            format!("{}{} {} {} {references:?}", it.place.0, it.place.1, it.version.id, it.version.is_deleted)
        };
        assert_eq!(Vec::from_iter(planned.iter().map(describe)), ["a3 2 true []", "a4 3 true []", "b1 4 true [3]", "c1 5 false [1]"]);
        assert!(plan(&[4], &wanted, &present).is_err(), "its reference would lead to another schema");
    }
}
