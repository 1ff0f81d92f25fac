//! Prints options. A message literal arrives as a string of tokens, and is laid out with one member on each line.

use prost_types::UninterpretedOption;

use crate::{Error, Result};

const MAX_LITERAL_DEPTH: usize = 32;

struct Literal<'a> {
    rest: &'a str,
}

pub(super) fn name(option: &UninterpretedOption) -> String {
    let parts = option.name.iter().map(|part| if part.is_extension { format!("({})", part.name_part) } else { part.name_part.clone() });
    parts.collect::<Vec<_>>().join(".")
}

pub(super) fn check(option: &UninterpretedOption) -> Result<()> {
    if option.name.len() <= MAX_LITERAL_DEPTH && value(option).is_some() {
        return Ok(());
    }
    Err(Error::schema(format_args!("option {} is malformed, or nested more than {MAX_LITERAL_DEPTH} levels deep", name(option))))
}

/// `name = value`. The option has passed [`check`].
pub(super) fn assignment(option: &UninterpretedOption) -> String {
    format!("{} = {}", name(option), value(option).unwrap_or_default())
}

fn value(option: &UninterpretedOption) -> Option<String> {
    if let Some(tokens) = &option.aggregate_value {
        return Literal { rest: tokens }.message("", 0);
    }
    let number = option.positive_int_value.map(i128::from).or(option.negative_int_value.map(i128::from));
    let text = option.identifier_value.clone().or_else(|| option.string_value.as_deref().map(quoted));
    text.or(number.map(|number| number.to_string())).or(option.double_value.map(|number| format!("{number:?}")))
}

pub(super) fn quoted(bytes: &[u8]) -> String {
    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\\' | '\n' | '\r' | '\t' => text.extend(character.escape_default()),
                ..' ' => text += &format!("\\{:03o}", u32::from(character)),
                _ => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\{byte:03o}")));
    }
    text + "\""
}

/// Indents every line, including empty ones, and ends each with a line feed.
pub(super) fn indented(text: &str) -> String {
    text.split_terminator('\n').flat_map(|line| ["  ", line, "\n"]).collect()
}

pub(super) fn bracketed(open: char, items: &[String], close: char) -> String {
    format!("{open}\n{}{close}", indented(&items.join(",\n")))
}

impl<'a> Literal<'a> {
    /// The next token, or an empty one at the end.
    fn peek(&mut self) -> &'a str {
        self.rest = self.rest.trim_start();
        let is_word = |character: char| character.is_alphanumeric() || "_.+-".contains(character);
        let length = match self.rest.chars().next() {
            None => 0,
            Some(quote @ ('"' | '\'')) => {
                let mut is_escaped = false;
                let closes = |character| {
                    !std::mem::replace(&mut is_escaped, false) && {
                        is_escaped = character == '\\';
                        character == quote
                    }
                };
                self.rest[1..].find(closes).map_or(self.rest.len(), |end| end + 2)
            }
            Some(first) if is_word(first) => self.rest.find(|character| !is_word(character)).unwrap_or(self.rest.len()),
            Some(first) => first.len_utf8(),
        };
        &self.rest[..length]
    }

    fn next(&mut self) -> Option<&'a str> {
        let token = self.peek();
        self.rest = &self.rest[token.len()..];
        Some(token).filter(|token| !token.is_empty())
    }

    fn skip(&mut self, token: &str) -> bool {
        let is_next = self.peek() == token;
        if is_next {
            self.next();
        }
        is_next
    }

    fn message(&mut self, end: &str, depth: usize) -> Option<String> {
        let mut members = Vec::new();
        while !self.skip(end) {
            let mut name = self.next()?.to_owned();
            while name.starts_with('[') && !name.ends_with(']') {
                name.push_str(self.next()?);
            }
            self.skip(":");
            members.push(format!("{name}: {}", self.value(depth + 1)?));
            let _ = self.skip(",") || self.skip(";");
        }
        Some(bracketed('{', &members, '}'))
    }

    fn value(&mut self, depth: usize) -> Option<String> {
        match self.next().filter(|_| depth <= MAX_LITERAL_DEPTH)? {
            "{" => self.message("}", depth),
            "<" => self.message(">", depth),
            "[" => {
                let mut items = Vec::new();
                while !self.skip("]") {
                    items.push(self.value(depth + 1)?);
                    self.skip(",");
                }
                Some(bracketed('[', &items, ']'))
            }
            "-" => Some(format!("-{}", self.next()?)),
            token => {
                let mut text = token.to_owned();
                while token.starts_with(['"', '\'']) && self.peek().starts_with(['"', '\'']) {
                    text.extend([" ", self.next()?]);
                }
                Some(text)
            }
        }
    }
}
