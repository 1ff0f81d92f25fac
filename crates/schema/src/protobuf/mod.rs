//! Protobuf schemas. `protox-parse` reads the text, and `prost-reflect` resolves and checks it.
//!
//! A schema that arrives as a descriptor is printed as text first, so that only text is stored.

mod any;
mod compat;
mod descriptor;
mod imports;
pub(crate) mod numbers;
mod options;
mod payload;
mod print;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::{FileDescriptor, MessageDescriptor};
use prost_types::FileDescriptorProto;

use self::imports::Imports;
#[cfg(feature = "prost")]
pub(crate) use self::payload::validate_strictly;
use self::print::Style;
use crate::schema::Origin;
use crate::{Error, ErrorKind, Result, Source};

/// The file name of the schema itself, as in Confluent's descriptors.
const FILE_NAME: &str = "default";

pub(crate) struct Protobuf {
    /// With names and options as they were written.
    written: FileDescriptorProto,
    resolved: FileDescriptor,
    is_descriptor: bool,
    /// Whether `resolved` has the values of custom options, which a file can spell in many ways.
    has_option_values: bool,
}

impl Protobuf {
    pub(crate) fn parse(origin: Origin, text: &str, references: &[Source<'_>]) -> Result<Self> {
        let descriptor = decode_base64(text);
        let mut written = match &descriptor {
            Some(bytes) => read_text(FILE_NAME, &descriptor::to_text(bytes, Imports::new(origin, references)?)?)?,
            None => read_text(FILE_NAME, text)?,
        };
        let mut imports = Imports::new(origin, references)?;
        let resolved = imports.resolve(&written, origin)?;
        let has_option_values = !imports.has_dropped_options && imports::has_custom_options(&mut written);
        Ok(Self { written, resolved, is_descriptor: descriptor.is_some(), has_option_values })
    }

    pub(crate) fn text(&self) -> String {
        print::file(&self.written, Style::Written)
    }

    pub(crate) fn qualified_text(&self) -> String {
        print::file(&self.written, Style::Qualified(self.resolved.parent_pool()))
    }

    pub(crate) fn normalized_text(&self) -> String {
        if self.is_descriptor { self.sorted_text() } else { self.folded_text() }
    }

    /// Normalized, with message indexes that skip map entries.
    pub(crate) fn folded_text(&self) -> String {
        print::file(&self.written, Style::Folded(self.resolved.parent_pool()))
    }

    /// Normalized as far as the message indexes stay the same.
    pub(crate) fn sorted_text(&self) -> String {
        print::file(&self.written, Style::Normalized(self.resolved.parent_pool()))
    }

    /// The sorted and the qualified text, in which equal options have equal spellings. The latter lacks the standard options of the file,
    /// such as `java_package`, which only code generators read, and which they set as they like.
    pub(crate) fn comparable_texts(&self) -> (String, String) {
        let pool = self.resolved.parent_pool();
        let respelled = self.respelled();
        let file = respelled.as_ref().unwrap_or(&self.written);
        let mut plain = file.clone();
        let mut custom = plain.options.take().map(|options| options.uninterpreted_option).unwrap_or_default();
        custom.retain(|option| option.name.first().is_some_and(|part| part.is_extension));
        plain.options.get_or_insert_default().uninterpreted_option = custom;
        (print::file(file, Style::Normalized(pool)), print::file(&plain, Style::Qualified(pool)))
    }

    /// The file as a serializer's descriptor has it, if that can differ from the text in the spelling of options.
    fn respelled(&self) -> Option<FileDescriptorProto> {
        if !self.has_option_values {
            return None;
        }
        let mut file = descriptor::with_option_values(&self.resolved.encode_to_vec(), self.resolved.parent_pool()).ok()?;
        // Resolving can add an import, or drop a missing one.
        file.dependency.clone_from(&self.written.dependency);
        file.public_dependency.clone_from(&self.written.public_dependency);
        Some(file)
    }

    pub(crate) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(self.resolved.encode_to_vec())
    }

    pub(crate) fn message(&self, indexes: &[usize]) -> Result<MessageDescriptor> {
        let (first, nested) = indexes.split_first().unwrap_or((&0, &[]));
        let find = |counts_entries: bool| {
            let child =
                |message: MessageDescriptor, index| message.child_messages().filter(|it| counts_entries || !it.is_map_entry()).nth(index);
            nested.iter().fold(self.resolved.messages().nth(*first), |message, index| child(message?, *index))
        };
        // No record is a map entry, so such indexes come from a serializer that skips the entries.
        let found = find(true).filter(|message| !message.is_map_entry()).or_else(|| find(false));
        found.ok_or_else(|| Error::data(format_args!("the schema has no message with the indexes {indexes:?}")))
    }

    /// The names of the file's top-level messages.
    pub(crate) fn message_names(&self) -> Vec<String> {
        self.resolved.messages().map(|message| message.name().to_owned()).collect()
    }

    pub(crate) fn indexes_of(&self, name: &str) -> Result<Vec<usize>> {
        let pool = self.resolved.parent_pool();
        let found = pool.get_message_by_name(&join(self.resolved.package_name(), name)).or_else(|| pool.get_message_by_name(name));
        let found = found.filter(|message| message.parent_file() == self.resolved);
        let message = found.ok_or_else(|| Error::new(ErrorKind::Config, format_args!("the schema has no message {name}")))?;
        // A path alternates between a field number of the descriptor and an index.
        Ok(message.path().iter().skip(1).step_by(2).filter_map(|index| usize::try_from(*index).ok()).collect())
    }
}

/// The files that `text` imports, other than the built-in ones.
pub(crate) fn own_imports(text: &str) -> Result<Vec<String>> {
    if decode_base64(text).is_some() {
        return Ok(Vec::new());
    }
    let mut built_in = Imports::new(Origin::New, &[])?;
    let mut names = read_text(FILE_NAME, text)?.dependency;
    names.retain(|name| built_in.add_built_in(name) != Ok(true));
    Ok(names)
}

/// The `base64` command breaks its output into lines.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let joined: String = text.trim_start_matches('\u{feff}').trim().chars().filter(|character| !matches!(character, '\r' | '\n')).collect();
    BASE64_STANDARD.decode(joined).ok().filter(|bytes| !bytes.is_empty())
}

fn read_text(name: &str, text: &str) -> Result<FileDescriptorProto> {
    let text = text.trim_start_matches('\u{feff}');
    let mut file = protox_parse::parse(name, text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or(text);
        // The parser reports an absolute import path, or one with `..`, as an invalid group name.
        if before.trim_end().ends_with("import") && error.to_string().contains("group name") {
            return Error::schema("an import path must be relative, without `.` or `..`");
        }
        let hint = if text.lines().any(|line| line.trim_start().starts_with("edition")) { "; editions are not supported" } else { "" };
        Error::schema(format_args!("line {}: {error}{hint}", before.matches('\n').count() + 1))
    })?;
    print::keep_needed_locations(&mut file);
    imports::check_supported(&mut file)?;
    Ok(file)
}

fn join(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}
