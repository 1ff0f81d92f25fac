//! Whether a reader's Protobuf schema can read a writer's data. Messages match by name and fields by number.

use std::collections::{BTreeSet, HashSet};
use std::ops::RangeInclusive;

use milena_support::CollectByInsert;
use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor, Syntax};

use super::Protobuf;
use crate::schema::Findings;

const LOSES_ELEMENTS: &str = "the writer's field is repeated, and the reader keeps at most one of its values; use a new number";

impl Protobuf {
    pub(crate) fn compare(&self, writer: &Self, findings: &mut Findings) {
        let (package, written_package) = (self.resolved.package_name(), writer.resolved.package_name());
        if package != written_package {
            let reason = format_args!("the reader's package is {package:?} and the writer's {written_package:?}");
            return findings.add("the package", "PACKAGE_CHANGED", reason);
        }
        let (mut pending, mut seen) = (writer.resolved.messages().collect::<Vec<_>>(), HashSet::new());
        pending.reverse();
        while let Some(written) = pending.pop() {
            if written.is_map_entry() || !seen.insert(written.full_name().to_owned()) {
                continue;
            }
            let Some(message) = self.resolved.parent_pool().get_message_by_name(written.full_name()) else {
                findings.add(written.full_name(), "MESSAGE_REMOVED", "the writer has this message, and the reader does not");
                continue;
            };
            compare_fields(&message, &written, &mut pending, findings);
            compare_extensions(&message, &written, &mut pending, findings);
            compare_oneofs(&message, &written, findings);
            pending.extend(written.child_messages());
        }
    }
}

/// Adds the writer's messages that both sides use to `pending`, so that referenced files are compared too.
fn compare_fields(message: &MessageDescriptor, written: &MessageDescriptor, pending: &mut Vec<MessageDescriptor>, findings: &mut Findings) {
    for field in written.fields().filter(|field| is_required(field) && message.get_field(field.number()).is_none()) {
        findings.add(field.full_name(), "REQUIRED_FIELD_REMOVED", "the writer has this required field, and the reader does not");
    }
    for field in message.fields() {
        let Some(source) = written.get_field(field.number()) else {
            if is_required(&field) {
                findings.add(field.full_name(), "REQUIRED_FIELD_ADDED", "the reader requires this field, and the writer does not have it");
            }
            continue;
        };
        match (field.kind(), source.kind()) {
            (Kind::Message(entry), Kind::Message(written)) if entry.is_map_entry() && written.is_map_entry() => {
                compare_types(
                    field.full_name(),
                    &entry.map_entry_key_field().kind(),
                    written.map_entry_key_field().kind(),
                    pending,
                    findings,
                );
                compare_types(
                    field.full_name(),
                    &entry.map_entry_value_field().kind(),
                    written.map_entry_value_field().kind(),
                    pending,
                    findings,
                );
            }
            (kind, written) => compare_types(field.full_name(), &kind, written, pending, findings),
        }
        compare_labels(&field, &source, findings);
    }
}

fn compare_labels(field: &FieldDescriptor, source: &FieldDescriptor, findings: &mut Findings) {
    let is_numeric = !matches!(field.kind(), Kind::String | Kind::Bytes | Kind::Message(_));
    if let (Some(label), Some(written)) = (explicit_label(field), explicit_label(source))
        && label != written
        && is_numeric
    {
        let reason = format_args!("the reader's numeric field is {label} and the writer's {written}");
        findings.add(field.full_name(), "FIELD_NUMERIC_LABEL_CHANGED", reason);
    } else if source.cardinality() == Cardinality::Repeated && field.cardinality() != Cardinality::Repeated {
        findings.add(field.full_name(), "REPEATED_FIELD_NARROWED", LOSES_ELEMENTS);
    } else if is_required(field) && !is_required(source) {
        findings.add(field.full_name(), "REQUIRED_FIELD_ADDED", "the reader requires this field, and the writer may omit it");
    }
}

fn compare_extensions(
    message: &MessageDescriptor,
    written: &MessageDescriptor,
    pending: &mut Vec<MessageDescriptor>,
    findings: &mut Findings,
) {
    for (field, source) in message.extensions().filter_map(|field| written.get_extension(field.number()).map(|source| (field, source))) {
        compare_types(field.full_name(), &field.kind(), source.kind(), pending, findings);
        if source.is_list() && !field.is_list() {
            findings.add(field.full_name(), "REPEATED_FIELD_NARROWED", LOSES_ELEMENTS);
        }
    }
}

fn compare_types(name: &str, kind: &Kind, written: Kind, pending: &mut Vec<MessageDescriptor>, findings: &mut Findings) {
    let rule = if encoding(kind) != encoding(&written) {
        if kind.as_message().and(written.as_message()).is_some() { "FIELD_NAMED_TYPE_CHANGED" } else { "FIELD_KIND_CHANGED" }
    } else if range(kind).zip(range(&written)).is_some_and(|(ours, theirs)| ours.start() > theirs.start() || ours.end() < theirs.end()) {
        "FIELD_RANGE_NARROWED"
    } else {
        return pending.extend(written.as_message().cloned());
    };
    findings.add(name, rule, format_args!("the field is {kind:?} for the reader and {written:?} for the writer; use a new number"));
}

/// The values of an integer type. A reader silently turns any other number into one of them.
fn range(kind: &Kind) -> Option<RangeInclusive<i128>> {
    match kind {
        Kind::Bool => Some(0..=1),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 | Kind::Enum(_) => Some(i32::MIN.into()..=i32::MAX.into()),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Some(i64::MIN.into()..=i64::MAX.into()),
        Kind::Uint32 | Kind::Fixed32 => Some(0..=u32::MAX.into()),
        Kind::Uint64 | Kind::Fixed64 => Some(0..=u64::MAX.into()),
        Kind::Float | Kind::Double | Kind::String | Kind::Bytes | Kind::Message(_) => None,
    }
}

fn compare_oneofs(message: &MessageDescriptor, written: &MessageDescriptor, findings: &mut Findings) {
    for oneof in message.oneofs().filter(|oneof| !oneof.is_synthetic()) {
        let sources = oneof.fields().filter_map(|field| written.get_field(field.number()));
        let independent: BTreeSet<String> =
            sources.map(|it| real_oneof(&it).map_or_else(|| it.name().to_owned(), |of| of.name().to_owned())).collect_by_insert();
        if independent.len() > 1 {
            let names = independent.into_iter().collect::<Vec<_>>().join(", ");
            let reason = format_args!("the writer can set {names} together, and the reader's oneof keeps only one of them");
            findings.add(oneof.full_name(), "FIELDS_MOVED_TO_ONEOF", reason);
        }
    }
    let names: HashSet<String> = message.oneofs().map(|oneof| oneof.name().to_owned()).collect();
    for oneof in written.oneofs().filter(|oneof| !oneof.is_synthetic() && names.contains(oneof.name())) {
        let stays = |field: &FieldDescriptor| {
            message.get_field(field.number()).and_then(|it| real_oneof(&it)).is_some_and(|it| it.name() == oneof.name())
        };
        for field in oneof.fields().filter(|field| !stays(field)) {
            let reason = format_args!("the writer's oneof {} has this field, and the reader's does not", oneof.name());
            findings.add(field.full_name(), "ONEOF_FIELD_REMOVED", reason);
        }
    }
}

fn real_oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|oneof| !oneof.is_synthetic())
}

fn is_required(field: &FieldDescriptor) -> bool {
    field.cardinality() == Cardinality::Required
}

fn explicit_label(field: &FieldDescriptor) -> Option<&'static str> {
    let is_proto2 = field.parent_file().syntax() == Syntax::Proto2;
    match field.cardinality() {
        Cardinality::Repeated => Some("repeated"),
        Cardinality::Required => Some("required"),
        Cardinality::Optional if field.field_descriptor_proto().proto3_optional() || (is_proto2 && real_oneof(field).is_none()) => {
            Some("optional")
        }
        Cardinality::Optional => None,
    }
}

/// Equal for types that can read each other's values.
fn encoding(kind: &Kind) -> (u8, &str) {
    match kind {
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => (0, ""),
        Kind::Sint32 | Kind::Sint64 => (1, ""),
        Kind::Fixed32 | Kind::Sfixed32 => (2, ""),
        Kind::Fixed64 | Kind::Sfixed64 => (3, ""),
        Kind::String | Kind::Bytes => (4, ""),
        Kind::Float => (5, ""),
        Kind::Double => (6, ""),
        Kind::Message(message) => (7, message.full_name()),
    }
}
