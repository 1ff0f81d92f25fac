//! Compiles Java's regular expressions and replacements. Syntax whose meaning the regex crate would change is translated or refused.

use std::iter::Peekable;
use std::str::Chars;

use regex::{Regex, RegexBuilder};

/// The memory that one compiled pattern may take.
const MAX_REGEX_BYTES: usize = 4 << 20;
/// Java's POSIX classes, which are ASCII.
const POSIX: [&str; 13] =
    ["Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl", "XDigit", "Space"];

#[derive(Debug)]
pub(super) struct Pattern {
    anywhere: Regex,
    whole: Regex,
    /// Java folds only ASCII letters, and the regex crate all, so they agree only on ASCII text.
    pub(super) ignores_case: bool,
}

/// A part of a replacement.
#[derive(Debug)]
pub(super) enum Piece {
    Literal(char),
    Group(usize),
}

impl Pattern {
    pub(super) fn new(java: &str) -> Result<Self, String> {
        let source = translate(java)?;
        let compile = |source: &str| RegexBuilder::new(source).size_limit(MAX_REGEX_BYTES).build().map_err(|error| error.to_string());
        let has_flag = |rest: &str| rest.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'i');
        let ignores_case = source.split("(?").skip(1).any(has_flag);
        Ok(Self { anywhere: compile(&source)?, whole: compile(&format!(r"\A(?:{source})\z"))?, ignores_case })
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        self.whole.is_match(text)
    }

    /// Parses a replacement, in which `$1` and `${name}` are groups of this pattern and a backslash quotes a character.
    pub(super) fn replacement(&self, java: &str) -> Result<Vec<Piece>, String> {
        let (mut chars, mut pieces, groups) = (java.chars().peekable(), Vec::new(), self.anywhere.captures_len());
        while let Some(c) = chars.next() {
            pieces.push(match c {
                '\\' => Piece::Literal(chars.next().ok_or("the replacement ends with a backslash")?),
                '$' => {
                    let mut group = None;
                    if chars.next_if_eq(&'{').is_some() {
                        let name: String = chars.by_ref().take_while(|c| *c != '}').collect();
                        group = self.anywhere.capture_names().position(|known| known == Some(&name));
                    } else {
                        // Further digits belong to the number only while such a group exists.
                        let longer = |group: Option<usize>, c: &char| Some(group.unwrap_or(0) * 10 + c.to_digit(10)? as usize);
                        while let Some(number) = chars.peek().and_then(|c| longer(group, c)).filter(|number| *number < groups) {
                            group = chars.next().and(Some(number));
                        }
                    }
                    Piece::Group(group.ok_or("the replacement refers to a group that the pattern does not have")?)
                }
                other => Piece::Literal(other),
            });
        }
        Ok(pieces)
    }

    /// Replaces the first `limit` matches. As in Java, an empty match may directly follow another match.
    pub(super) fn replace(&self, text: &str, replacement: &[Piece], limit: usize) -> String {
        let (mut result, mut copied, mut from) = (String::new(), 0, 0);
        for _ in 0..limit {
            let Some(groups) = text.get(from..).and_then(|_| self.anywhere.captures_at(text, from)) else { break };
            let Some(found) = groups.get(0) else { break };
            result.push_str(text.get(copied..found.start()).unwrap_or_default());
            for piece in replacement {
                match piece {
                    Piece::Literal(c) => result.push(*c),
                    Piece::Group(group) => result.push_str(groups.get(*group).map_or("", |group| group.as_str())),
                }
            }
            copied = found.end();
            let next = text.get(copied..).and_then(|rest| rest.chars().next());
            from = copied + if found.is_empty() { next.map_or(1, char::len_utf8) } else { 0 };
        }
        result + text.get(copied..).unwrap_or_default()
    }
}

fn translate(java: &str) -> Result<String, String> {
    let (mut chars, mut source, mut class_depth) = (java.chars().peekable(), String::new(), 0_usize);
    while let Some(c) = chars.next() {
        match c {
            '\\' => source.push_str(&escape(&mut chars)?),
            '[' => {
                class_depth += 1;
                source.push('[');
                source.extend(chars.next_if_eq(&'^'));
                source.extend(chars.next_if_eq(&']'));
            }
            ']' if class_depth > 0 => {
                class_depth -= 1;
                source.push(']');
            }
            // In a class, the regex crate reads `[:alpha:]`, `~~` and `--` as operators.
            ':' | '~' if class_depth > 0 => source.extend(['\\', c]),
            '-' if class_depth > 0 && chars.peek() == Some(&'-') => return Err("`--` in a character class is not supported".to_owned()),
            '*' | '+' | '?' | '}' if class_depth == 0 && chars.peek() == Some(&'+') => {
                return Err("possessive quantifiers are not supported".to_owned());
            }
            '(' if class_depth == 0 && chars.peek() == Some(&'?') => {
                if chars.clone().skip(1).take_while(|c| c.is_ascii_alphabetic() || *c == '-').any(|flag| !"ims-".contains(flag)) {
                    return Err("only the flags i, m and s are supported".to_owned());
                }
                source.push('(');
            }
            other => source.push(other),
        }
    }
    Ok(source)
}

/// Translates what follows a backslash.
fn escape(chars: &mut Peekable<Chars<'_>>) -> Result<String, String> {
    let class = |letter: char, name: &str| format!("[[:{}{name}:]]", if letter.is_uppercase() { "^" } else { "" });
    Ok(match chars.next().ok_or("the pattern ends with a backslash")? {
        c @ ('d' | 'D') => class(c, "digit"),
        c @ ('s' | 'S') => class(c, "space"),
        c @ ('w' | 'W') => class(c, "word"),
        c @ ('p' | 'P') if chars.next_if_eq(&'{').is_some() => {
            let name: String = chars.by_ref().take_while(|c| *c != '}').collect();
            if POSIX.contains(&name.as_str()) { class(c, &name.to_ascii_lowercase()) } else { format!(r"\{c}{{{name}}}") }
        }
        'Q' => {
            let mut quoted = String::new();
            while let Some(c) = chars.next().filter(|c| *c != '\\' || chars.next_if_eq(&'E').is_none()) {
                quoted.push_str(&literal(c));
            }
            quoted
        }
        'Z' => r"\z".to_owned(),
        c if c.is_ascii_alphanumeric() => format!(r"\{c}"),
        other => literal(other),
    })
}

fn literal(c: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(c))
}
