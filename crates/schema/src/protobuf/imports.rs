//! Resolves a file against its references and the built-in files. Nothing else can be imported.

use std::collections::HashSet;

use prost_reflect::{DescriptorPool, FileDescriptor};
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption};

use super::print::default_json_name;
use super::{options, read_text};
use crate::schema::Origin;
use crate::{Error, Result, Source};

/// Files other than `google/protobuf/*`, each after a line `=== NAME`.
const BUILT_IN: &str = include_str!("builtin/files.txt");
const CONFLUENT_OPTIONS: &str = "confluent/meta.proto";
/// Every type repeats its scope in memory, so a long name would multiply.
const MAX_NAME_BYTES: usize = 512;

pub(super) struct Imports {
    pub(super) pool: DescriptorPool,
    /// Whether the file that was resolved last is in the pool without its options, because they are invalid.
    pub(super) has_dropped_options: bool,
}

impl Imports {
    pub(super) fn new(origin: Origin, references: &[Source<'_>]) -> Result<Self> {
        let mut imports = Self { pool: DescriptorPool::new(), has_dropped_options: false };
        for source in references {
            if imports.add_built_in(source.name)? {
                continue;
            }
            let added = read_text(source.name, source.text).and_then(|file| imports.resolve(&file, Origin::Stored));
            if origin == Origin::New {
                added.map_err(|error| error.context(format_args!("reference {}", source.name)))?;
            }
        }
        Ok(imports)
    }

    /// Adds `written` to the pool.
    pub(super) fn resolve(&mut self, written: &FileDescriptorProto, origin: Origin) -> Result<FileDescriptor> {
        let mut file = FileDescriptorProto { source_code_info: None, ..written.clone() };
        for import in &written.dependency {
            match self.add_built_in(import)? {
                true => {}
                // Other registries accept a missing import if no field uses it.
                false if origin == Origin::Stored && file.public_dependency.is_empty() => file.dependency.retain(|name| name != import),
                false => return Err(missing(import)),
            }
        }
        prepare_map_entries(&mut file.message_type);
        if file.syntax() != "proto3" {
            separate_json_names(&mut file.message_type);
        }
        let mut added = self.pool.add_file_descriptor_proto(file.clone());
        // Confluent's converter uses these options without an import.
        if added.is_err() && uses_confluent_options(&mut file) && self.add_built_in(CONFLUENT_OPTIONS) == Ok(true) {
            file.dependency.push(CONFLUENT_OPTIONS.to_owned());
            added = self.pool.add_file_descriptor_proto(file.clone());
        }
        self.has_dropped_options = added.is_err() && origin == Origin::Stored;
        if self.has_dropped_options {
            visit_options(&mut file, &mut |options| options.retain(|option| options::name(option) == "allow_alias"));
            added = self.pool.add_file_descriptor_proto(file);
        }
        added.map_err(Error::schema)?;
        self.pool.get_file_by_name(written.name()).ok_or_else(|| missing(written.name()))
    }

    /// Returns whether the pool has the file afterwards.
    pub(super) fn add_built_in(&mut self, name: &str) -> Result<bool> {
        if self.pool.get_file_by_name(name).is_some() {
            return Ok(true);
        }
        let well_known = DescriptorPool::global().get_file_by_name(name).filter(|_| name.starts_with("google/protobuf/"));
        let text = BUILT_IN.split("=== ").find_map(|section| section.strip_prefix(name)?.strip_prefix('\n'));
        let file = match (well_known, text) {
            (Some(file), _) => file.file_descriptor_proto().clone(),
            (None, Some(text)) => read_text(name, text)?,
            (None, None) => return Ok(false),
        };
        self.resolve(&file, Origin::New).map(|_| true)
    }
}

pub(super) fn missing(import: &str) -> Error {
    Error::schema(format_args!("the import {import:?} is not built in; register it, and add a reference with that name"))
}

/// Whether a message is the entry type of a `map<..>` field, or was declared as one with `option map_entry`.
pub(super) fn is_map_entry(message: &DescriptorProto) -> bool {
    let is_declared = |option: &UninterpretedOption| options::name(option) == "map_entry" && option.identifier_value() == "true";
    message.options.as_ref().is_some_and(|options| options.map_entry() || options.uninterpreted_option.iter().any(is_declared))
}

/// Whether a message is the entry type of a `map<..>` field.
pub(super) fn is_generated(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(prost_types::MessageOptions::map_entry)
}

/// Moves generated entry types to the end, because message indexes count only the messages that the text declares.
fn prepare_map_entries(messages: &mut [DescriptorProto]) {
    messages.sort_by_key(is_generated);
    for message in messages {
        if is_map_entry(message) {
            message.options = Some(prost_types::MessageOptions { map_entry: Some(true), ..Default::default() });
        }
        prepare_map_entries(&mut message.nested_type);
    }
}

/// Whether the file has options of Confluent's, and lacks their import.
fn uses_confluent_options(file: &mut FileDescriptorProto) -> bool {
    let is_confluents = |option: &UninterpretedOption| options::name(option).trim_start_matches(['(', '.']).starts_with("confluent.");
    let mut is_used = false;
    visit_options(file, &mut |options| is_used |= options.iter().any(is_confluents));
    is_used && !file.dependency.iter().any(|name| name == CONFLUENT_OPTIONS)
}

/// Whether the file sets an option that an extension declares.
pub(super) fn has_custom_options(file: &mut FileDescriptorProto) -> bool {
    let is_custom = |option: &UninterpretedOption| option.name.iter().any(|part| part.is_extension);
    let mut is_used = false;
    visit_options(file, &mut |options| is_used |= options.iter().any(is_custom));
    is_used
}

/// proto2 allows `user_id` beside `userId`, and the resolver refuses their equal JSON names. Such fields keep their own names.
fn separate_json_names(messages: &mut [DescriptorProto]) {
    for message in messages {
        let mut seen = HashSet::new();
        let names = message.field.iter().map(|field| field.json_name.clone().unwrap_or_else(|| default_json_name(field.name())));
        let shared: HashSet<String> = names.filter(|name| !seen.insert(name.clone())).collect();
        for field in message.field.iter_mut().filter(|it| it.json_name.is_none() && shared.contains(&default_json_name(it.name()))) {
            field.json_name.clone_from(&field.name);
        }
        separate_json_names(&mut message.nested_type);
    }
}

/// Refuses what the printer cannot write, and what would exhaust the resolver's stack or memory.
pub(super) fn check_supported(file: &mut FileDescriptorProto) -> Result<()> {
    fn check(messages: &[DescriptorProto], extensions: &[FieldDescriptorProto], scope_bytes: usize) -> Result<()> {
        let mut fields = messages.iter().flat_map(|message| &message.field).chain(extensions);
        if let Some(group) = fields.find(|field| field.r#type == Some(Type::Group.into())) {
            return Err(Error::schema(format_args!("{} is a group; groups are not supported", group.name())));
        }
        if scope_bytes > MAX_NAME_BYTES {
            return Err(Error::schema(format_args!("a full name is longer than {MAX_NAME_BYTES} bytes")));
        }
        for message in messages {
            let numbers: Vec<i32> = message.field.iter().map(FieldDescriptorProto::number).collect();
            if is_map_entry(message) && numbers != [1, 2] {
                return Err(Error::schema(format_args!("the map entry {} must have the fields 1 and 2", message.name())));
            }
            check(&message.nested_type, &message.extension, scope_bytes + message.name().len() + 1)?;
        }
        Ok(())
    }
    check(&file.message_type, &file.extension, file.package().len())?;
    let mut result = Ok(());
    visit_options(file, &mut |listed| {
        if result.is_ok() {
            result = listed.iter().try_for_each(options::check);
        }
    });
    result
}

type Visitor<'a> = dyn FnMut(&mut Vec<UninterpretedOption>) + 'a;

macro_rules! each_options {
    ($items:expr, $visit:expr) => {
        $items.filter_map(|item| item.options.as_mut()).for_each(|options| $visit(&mut options.uninterpreted_option))
    };
}

fn visit_options(file: &mut FileDescriptorProto, visit: &mut Visitor<'_>) {
    fn in_types(messages: &mut [DescriptorProto], enums: &mut [EnumDescriptorProto], visit: &mut Visitor<'_>) {
        each_options!(enums.iter_mut(), visit);
        each_options!(enums.iter_mut().flat_map(|item| &mut item.value), visit);
        each_options!(messages.iter_mut(), visit);
        for message in messages {
            each_options!(message.field.iter_mut().chain(&mut message.extension), visit);
            each_options!(message.oneof_decl.iter_mut(), visit);
            each_options!(message.extension_range.iter_mut(), visit);
            in_types(&mut message.nested_type, &mut message.enum_type, visit);
        }
    }
    each_options!(std::iter::once(&mut *file), visit);
    each_options!(file.extension.iter_mut(), visit);
    each_options!(file.service.iter_mut(), visit);
    each_options!(file.service.iter_mut().flat_map(|service| &mut service.method), visit);
    in_types(&mut file.message_type, &mut file.enum_type, visit);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_built_in_file_resolves() {
        let names: Vec<&str> = BUILT_IN.lines().filter_map(|line| line.strip_prefix("=== ")).collect();
        assert!(names.len() >= 20);
        for name in names.into_iter().chain(["google/protobuf/api.proto", "google/protobuf/descriptor.proto"]) {
            assert_eq!(Imports::new(Origin::New, &[]).unwrap().add_built_in(name), Ok(true), "{name}");
        }
    }
}
