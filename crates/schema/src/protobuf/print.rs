//! Prints a `.proto` file without comments, in the layout that Confluent's registry stores.

use std::collections::HashMap;

use prost_reflect::DescriptorPool;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, ServiceDescriptorProto, UninterpretedOption,
};

use super::imports::{is_generated, is_map_entry};
use super::join;
use super::options::{self, bracketed, indented, quoted};

const MAX_FIELD_NUMBER: i32 = (1 << 29) - 1;
// Field numbers in descriptor.proto, of which the paths of source locations consist.
const FILE_SYNTAX: i32 = 12;
const FILE_TYPES: [i32; 2] = [4, 5];
const NESTED_TYPES: [i32; 2] = [3, 4];
const MESSAGE_RESERVED: [i32; 2] = [9, 10];
const ENUM_RESERVED: [i32; 2] = [4, 5];

#[derive(Clone, Copy)]
pub(super) enum Style<'a> {
    Written,
    /// Types have their full names, map entries are folded, and imports and options are sorted.
    Qualified(&'a DescriptorPool),
    /// Fields, enum values and reservations are sorted too.
    Normalized(&'a DescriptorPool),
    /// Every map entry is folded too, even where that changes the index of a message.
    Folded(&'a DescriptorPool),
}

struct Printer<'a> {
    pool: Option<&'a DescriptorPool>,
    sorts: bool,
    keeps_indexes: bool,
    is_proto3: bool,
    /// The line and column of each source location with a path, in ascending order.
    starts: HashMap<&'a [i32], Vec<&'a [i32]>>,
}

/// A message or file, as the scope of its members.
struct Scope {
    name: String,
    path: Vec<i32>,
}

macro_rules! listed {
    ($item:expr) => {
        $item.options.as_ref().map_or(&[][..], |options| &options.uninterpreted_option)
    };
}

/// Drops the comments, and the source locations unless they tell which reservations share a statement.
pub(super) fn keep_needed_locations(file: &mut FileDescriptorProto) {
    let Some(info) = &mut file.source_code_info else { return };
    let is_needed = |path: &[i32]| {
        let tag = path.len().checked_sub(2 - path.len() % 2).map(|at| path[at]);
        path == [FILE_SYNTAX] || tag.is_some_and(|tag| MESSAGE_RESERVED.contains(&tag) || ENUM_RESERVED.contains(&tag))
    };
    let needed = std::mem::take(&mut info.location).into_iter().filter(|location| is_needed(&location.path));
    info.location =
        needed.map(|it| prost_types::source_code_info::Location { path: it.path, span: it.span, ..Default::default() }).collect();
}

pub(super) fn file(file: &FileDescriptorProto, style: Style<'_>) -> String {
    let (pool, sorts) = match style {
        Style::Written => (None, false),
        Style::Qualified(pool) => (Some(pool), false),
        Style::Normalized(pool) | Style::Folded(pool) => (Some(pool), true),
    };
    let keeps_indexes = !matches!(style, Style::Folded(_));
    let mut printer = Printer { pool, sorts, keeps_indexes, is_proto3: file.syntax() == "proto3", starts: HashMap::new() };
    for location in file.source_code_info.iter().flat_map(|info| &info.location).filter(|_| pool.is_none()) {
        printer.starts.entry(&location.path).or_default().push(location.span.get(..2).unwrap_or_default());
    }
    printer.starts.values_mut().for_each(|starts| starts.sort());
    let mut text = String::new();
    if printer.is_proto3 || printer.starts.contains_key(&[FILE_SYNTAX][..]) {
        text += if printer.is_proto3 { "syntax = \"proto3\";\n" } else { "syntax = \"proto2\";\n" };
    }
    if !file.package().is_empty() {
        text += &format!("package {};\n", file.package());
    }
    let scope = Scope { name: file.package().to_owned(), path: Vec::new() };
    let sections = [
        printer.imports(file),
        printer.option_statements(listed!(file)),
        printer.types(&file.message_type, &file.enum_type, &scope, FILE_TYPES),
        printer.extensions(&file.extension, &scope),
        file.service.iter().map(|service| printer.service(service, &scope)).collect(),
    ];
    text.extend(sections.iter().filter(|section| !section.is_empty()).flat_map(|section| ["\n", section]));
    text
}

pub(super) fn has_default_json_name(field: &FieldDescriptorProto) -> bool {
    field.json_name() == default_json_name(field.name())
}

pub(super) fn default_json_name(name: &str) -> String {
    let capitalized = |word: &str| word.chars().take(1).map(|first| first.to_ascii_uppercase()).chain(word.chars().skip(1)).collect();
    name.split('_').enumerate().map(|(index, word)| if index == 0 { word.to_owned() } else { capitalized(word) }).collect()
}

fn block(head: &str, sections: &[String]) -> String {
    let body: String = sections.iter().filter(|section| !section.is_empty()).map(|section| format!("\n{}", indented(section))).collect();
    format!("{head} {{{body}}}\n")
}

fn range(first: i32, last: i32, max: i32) -> String {
    match last {
        _ if last == first => first.to_string(),
        _ if last >= max => format!("{first} to max"),
        _ => format!("{first} to {last}"),
    }
}

impl Scope {
    fn child(&self, name: &str, tag: i32, index: usize) -> Self {
        Self { name: join(&self.name, name), path: [&self.path[..], &[tag, i32::try_from(index).unwrap_or(i32::MAX)]].concat() }
    }
}

impl Printer<'_> {
    fn imports(&self, file: &FileDescriptorProto) -> String {
        let mut imports: Vec<(bool, &String)> =
            (0..).zip(&file.dependency).map(|(at, name)| (file.public_dependency.contains(&at), name)).collect();
        imports.sort_by_key(|(is_public, name)| (*is_public, self.pool.map(|_| *name)));
        imports
            .iter()
            .map(|(is_public, name)| format!("import {}{};\n", if *is_public { "public " } else { "" }, quoted(name.as_bytes())))
            .collect()
    }

    fn assignments(&self, listed: &[UninterpretedOption]) -> Vec<String> {
        let mut listed: Vec<&UninterpretedOption> = listed.iter().collect();
        if self.pool.is_some() {
            listed.sort_by_cached_key(|option| options::name(option).replace(['(', ')'], ""));
        }
        listed.into_iter().map(options::assignment).collect()
    }

    fn option_statements(&self, listed: &[UninterpretedOption]) -> String {
        self.assignments(listed).iter().map(|assignment| format!("option {assignment};\n")).collect()
    }

    fn types(&self, messages: &[DescriptorProto], enums: &[EnumDescriptorProto], scope: &Scope, tags: [i32; 2]) -> String {
        let shown = self.folding(messages).enumerate().filter(|(_, (_, is_folded))| !is_folded).map(|(index, (it, _))| (index, it));
        let messages = shown.map(|(index, message)| self.message(message, &scope.child(message.name(), tags[0], index)));
        messages
            .chain(enums.iter().enumerate().map(|(index, item)| self.enumeration(item, &scope.child(item.name(), tags[1], index))))
            .collect()
    }

    /// Tells of each message whether it is printed as a `map<..>` field instead. To keep indexes, a declared entry type stays if
    /// another message follows it.
    fn folding<'m>(&self, messages: &'m [DescriptorProto]) -> impl Iterator<Item = (&'m DescriptorProto, bool)> + use<'m> {
        let last_kept = messages.iter().rposition(|it| self.keeps_indexes && !is_map_entry(it));
        let first_foldable = self.pool.map_or(usize::MAX, |_| last_kept.map_or(0, |last| last + 1));
        messages
            .iter()
            .enumerate()
            .map(move |(index, message)| (message, is_generated(message) || index >= first_foldable && is_map_entry(message)))
    }

    fn message(&self, message: &DescriptorProto, scope: &Scope) -> String {
        let entries: HashMap<&str, &DescriptorProto> =
            self.folding(&message.nested_type).filter(|(_, is_folded)| *is_folded).map(|(it, _)| (it.name(), it)).collect();
        let mut fields: Vec<&FieldDescriptorProto> = message.field.iter().collect();
        fields.sort_by_key(|field| self.sorts.then(|| field.number()));
        let (mut plain, mut oneofs) = (String::new(), vec![String::new(); message.oneof_decl.len()]);
        for field in fields {
            let oneof =
                field.oneof_index.filter(|_| !field.proto3_optional()).and_then(|index| oneofs.get_mut(usize::try_from(index).ok()?));
            let type_name = self.type_of(field, scope);
            let entry = entries.get(type_name.rsplit('.').next().unwrap_or_default());
            let is_map = field.label() == Label::Repeated && (!type_name.contains('.') || self.pool.is_some());
            let declared =
                match entry.filter(|entry| is_map && (self.pool.is_none() || type_name == format!(".{}.{}", scope.name, entry.name()))) {
                    Some(entry) => {
                        let inner = scope.child(entry.name(), 0, 0);
                        format!("map<{}>", entry.field.iter().map(|part| self.type_of(part, &inner)).collect::<Vec<_>>().join(", "))
                    }
                    None if oneof.is_some() => type_name,
                    None => format!("{}{type_name}", self.label(field)),
                };
            oneof.unwrap_or(&mut plain).push_str(&self.field(field, &declared));
        }
        let oneofs = message.oneof_decl.iter().zip(oneofs).filter(|(_, fields)| !fields.is_empty());
        let oneofs =
            oneofs.map(|(oneof, fields)| block(&format!("oneof {}", oneof.name()), &[self.option_statements(listed!(oneof)), fields]));
        let reserved =
            message.reserved_range.iter().map(|it| (it.start(), range(it.start(), it.end().saturating_sub(1), MAX_FIELD_NUMBER)));
        let extensible = message.extension_range.iter().map(|it| {
            format!(
                "extensions {}{};\n",
                range(it.start(), it.end().saturating_sub(1), MAX_FIELD_NUMBER),
                suffix(&self.assignments(listed!(it)))
            )
        });
        let sections = [
            self.reservations(reserved.collect(), &message.reserved_name, scope, MESSAGE_RESERVED),
            self.option_statements(listed!(message)),
            plain,
            oneofs.collect(),
            extensible.collect(),
            self.types(&message.nested_type, &message.enum_type, scope, NESTED_TYPES),
            self.extensions(&message.extension, scope),
        ];
        block(&format!("message {}", message.name()), &sections)
    }

    fn label(&self, field: &FieldDescriptorProto) -> &'static str {
        match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if self.is_proto3 && !field.proto3_optional() => "",
            Label::Optional => "optional ",
        }
    }

    fn type_of(&self, field: &FieldDescriptorProto, scope: &Scope) -> String {
        let Some(written) = field.type_name.as_ref().filter(|name| !name.is_empty()) else {
            return field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase();
        };
        let kind = self.pool.and_then(|pool| match field.extendee {
            Some(_) => Some(pool.get_extension_by_name(&join(&scope.name, field.name()))?.kind()),
            None => Some(pool.get_message_by_name(&scope.name)?.get_field_by_name(field.name())?.kind()),
        });
        match kind {
            Some(prost_reflect::Kind::Message(message)) => format!(".{}", message.full_name()),
            Some(prost_reflect::Kind::Enum(symbols)) => format!(".{}", symbols.full_name()),
            _ => written.clone(),
        }
    }

    fn field(&self, field: &FieldDescriptorProto, declared: &str) -> String {
        let mut assignments = self.assignments(listed!(field));
        assignments.extend(field.default_value.as_ref().map(|default| match field.r#type.map(|_| field.r#type()) {
            Some(Type::String) => format!("default = {}", quoted(default.as_bytes())),
            // A descriptor holds this one escaped.
            Some(Type::Bytes) => format!("default = \"{default}\""),
            _ => format!("default = {default}"),
        }));
        let json_name = field.json_name.as_ref().filter(|_| self.pool.is_none() || !has_default_json_name(field));
        assignments.extend(json_name.map(|name| format!("json_name = {}", quoted(name.as_bytes()))));
        format!("{declared} {} = {}{};\n", field.name(), field.number(), suffix(&assignments))
    }

    fn reservations(&self, mut ranges: Vec<(i32, String)>, names: &[String], scope: &Scope, tags: [i32; 2]) -> String {
        let mut names: Vec<String> = names.iter().map(|name| quoted(name.as_bytes())).collect();
        if self.sorts {
            ranges.sort();
            names.sort();
        }
        let mut text = String::new();
        for (items, tag) in [(ranges.into_iter().map(|(_, text)| text).collect(), tags[0]), (names, tags[1])] {
            let statements = self.starts.get(&[&scope.path[..], &[tag]].concat()[..]);
            let statement_of = |index: usize| {
                let start = self.starts.get(&scope.child("", tag, index).path[..])?.first()?;
                Some(statements?.partition_point(|statement| statement <= start))
            };
            for (index, item) in items.iter().enumerate() {
                if index > 0 && statement_of(index).is_some() && statement_of(index) == statement_of(index - 1) {
                    text.truncate(text.len() - ";\n".len());
                    text += &format!(", {item};\n");
                } else {
                    text += &format!("reserved {item};\n");
                }
            }
        }
        text
    }

    fn enumeration(&self, item: &EnumDescriptorProto, scope: &Scope) -> String {
        let mut values: Vec<_> = item.value.iter().collect();
        // The first value is the default, so it stays first.
        values.get_mut(1..).unwrap_or_default().sort_by_key(|value| self.sorts.then(|| value.number()));
        let reserved = item.reserved_range.iter().map(|it| (it.start(), range(it.start(), it.end(), i32::MAX)));
        let mut body =
            self.reservations(reserved.collect(), &item.reserved_name, scope, ENUM_RESERVED) + &self.option_statements(listed!(item));
        body.extend(
            values.iter().map(|value| format!("{} = {}{};\n", value.name(), value.number(), suffix(&self.assignments(listed!(value))))),
        );
        block(&format!("enum {}", item.name()), &[body])
    }

    fn extensions(&self, fields: &[FieldDescriptorProto], scope: &Scope) -> String {
        let extendee = |field: &FieldDescriptorProto| {
            let resolved = self.pool.and_then(|pool| pool.get_extension_by_name(&join(&scope.name, field.name())));
            resolved.map_or_else(|| field.extendee().to_owned(), |it| format!(".{}", it.containing_message().full_name()))
        };
        let line = |field| self.field(field, &format!("{}{}", self.label(field), self.type_of(field, scope)));
        let groups = fields.chunk_by(|a, b| extendee(a) == extendee(b));
        groups.map(|group| block(&format!("extend {}", extendee(&group[0])), &[group.iter().map(line).collect()])).collect()
    }

    fn service(&self, service: &ServiceDescriptorProto, scope: &Scope) -> String {
        let resolved = self.pool.and_then(|pool| pool.get_service_by_name(&join(&scope.name, service.name())));
        let resolved: Vec<_> = resolved.iter().flat_map(prost_reflect::ServiceDescriptor::methods).collect();
        let methods = service.method.iter().enumerate().map(|(index, method)| {
            let (input, output) = match resolved.get(index) {
                Some(it) => (format!(".{}", it.input().full_name()), format!(".{}", it.output().full_name())),
                None => (method.input_type().to_owned(), method.output_type().to_owned()),
            };
            let [sends, receives] =
                [method.client_streaming(), method.server_streaming()].map(|streams| if streams { "stream " } else { "" });
            let head = format!("rpc {} ({sends}{input}) returns ({receives}{output})", method.name());
            match self.option_statements(listed!(method)) {
                options if options.is_empty() => format!("{head};\n"),
                options => format!("{};\n", block(&head, &[options]).trim_end()),
            }
        });
        block(&format!("service {}", service.name()), &[self.option_statements(listed!(service)), methods.collect()])
    }
}

/// The options of a field or an enum value.
fn suffix(assignments: &[String]) -> String {
    match assignments {
        [] => String::new(),
        [only] => format!(" [{only}]"),
        _ => format!(" {}", bracketed('[', assignments, ']')),
    }
}
