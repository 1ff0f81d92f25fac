//! Checks and sizes regular expressions without compiling them.

use std::borrow::Cow;

use fancy_regex::{Assertion, Expr};
use jsonschema_regex::{Search, is_valid_ecma_regex, search_form, to_rust_regex};
use regex_syntax::hir::{Class, Hir, HirKind};

/// A compiled pattern without its states, but with the caches that matching fills.
const BASE_BYTES: usize = 64 << 10;
/// An estimate stops growing here.
pub(super) const MAX_BYTES: usize = 1 << 26;
/// The library parses a pattern again for each `\c`, `\0` and `\b`.
const MAX_REPARSES: usize = 100;
/// Its syntax tree needs some hundred bytes for each.
const MAX_TEXT_BYTES: usize = 50_000;
/// Java's names for ASCII classes.
const JAVA_CLASSES: [(&str, &str); 9] = [
    ("Alpha", "a-zA-Z"),
    ("Alnum", "a-zA-Z0-9"),
    ("Blank", r" \t"),
    ("Digit", "0-9"),
    ("Graph", "!-~"),
    ("Print", " -~"),
    ("Punct", r"!-/:-@\[-`{-~"),
    ("Space", r" \t-\r"),
    ("XDigit", "0-9a-fA-F"),
];

pub(super) struct Pattern<'a> {
    /// In the syntax of ECMA 262.
    pub(super) ecma: Cow<'a, str>,
    /// In the syntax of the regex crates.
    pub(super) rust: String,
    /// The memory of its automata.
    pub(super) state_bytes: usize,
    /// Whether matching needs the backtracking engine, and so can take more than linear time.
    pub(super) backtracks: bool,
}

pub(super) enum Unusable {
    Invalid,
    /// Even reading it would be costly.
    TooCostly,
}

impl<'a> Pattern<'a> {
    /// Reads ECMA 262, or else Java's syntax, which Confluent's registry uses.
    pub(super) fn parse(text: &'a str) -> Result<Self, Unusable> {
        if [r"\c", r"\0", r"\b"].iter().map(|escape| text.matches(escape).count()).sum::<usize>() > MAX_REPARSES
            || text.len() > MAX_TEXT_BYTES
        {
            return Err(Unusable::TooCostly);
        }
        let translated = Some(text).filter(|text| !is_valid_ecma_regex(text)).and_then(|text| Self::of_ecma(from_java(text).into()));
        translated.or_else(|| Self::of_ecma(text.into())).ok_or(Unusable::Invalid)
    }

    fn of_ecma(ecma: Cow<'a, str>) -> Option<Self> {
        let rust = to_rust_regex(&ecma).ok()?.into_owned();
        let expression = Expr::parse_tree(&rust).ok()?.expr;
        Some(Self { ecma, state_bytes: of_expression(&expression)?, backtracks: backtracks(&expression), rust })
    }

    /// The memory that the validator needs for it.
    pub(super) fn compiled_bytes(&self) -> usize {
        // The validator counts the characters of a repeated class instead of compiling it.
        let is_counted = self.rust.len() < 1000 && matches!(search_form(&self.ecma, &self.rust), Some(Search::RepeatedClass(_)));
        BASE_BYTES + if is_counted { 0 } else { self.state_bytes }
    }
}

fn from_java(text: &str) -> String {
    if let Some(rest) = text.strip_prefix("(?i)").filter(|rest| !rest.starts_with("(?i)")) {
        return format!("(?i:{})", from_java(rest));
    }
    let is_class = |text: &str| text.starts_with('\\') && text[1..].starts_with(['d', 'D', 's', 'S', 'w', 'W', 'p', 'P']);
    let (mut out, mut rest, mut in_class, mut after_class) = (String::new(), text, false, false);
    while let Some(first) = rest.chars().next() {
        let mut length = if first == '\\' { 1 + rest[1..].chars().next().map_or(0, char::len_utf8) } else { first.len_utf8() };
        if is_class(rest) && rest[2..].starts_with('{') && rest[1..].starts_with(['p', 'P']) {
            length = rest.find('}').map_or(rest.len(), |end| end + 1);
        }
        let (token, mut next) = rest.split_at(length);
        let java_class = JAVA_CLASSES.iter().find(|(name, _)| token.strip_prefix(r"\p{").and_then(|it| it.strip_suffix('}')) == Some(name));
        match (token, java_class) {
            (_, Some((_, members))) if in_class => out += members,
            (_, Some((_, members))) => out.extend(["[", members, "]"]),
            (r"\A", _) => out += "^",
            (r"\z", _) => out += "$",
            (r"\Z", _) => out += r"\n?$",
            (r"\Q", _) => {
                let quoted;
                (quoted, next) = next.split_once(r"\E").unwrap_or((next, ""));
                out += &regex::escape(quoted);
            }
            ("-", _) if in_class && (after_class || is_class(next)) => out += r"\-",
            _ => out += if token.is_ascii() { token } else { token.trim_start_matches('\\') },
        }
        in_class = token == "[" || in_class && token != "]";
        (after_class, rest) = (is_class(token), next);
    }
    out
}

fn backtracks(expression: &Expr) -> bool {
    match expression {
        Expr::Empty | Expr::Any { .. } | Expr::Literal { .. } | Expr::Delegate { .. } => false,
        Expr::Assertion(assertion) => !matches!(assertion, Assertion::StartText | Assertion::EndText),
        Expr::Concat(_) | Expr::Alt(_) | Expr::Group(_) | Expr::Repeat { .. } => expression.children_iter().any(backtracks),
        _ => true,
    }
}

/// `None` if a class is invalid.
fn of_expression(expression: &Expr) -> Option<usize> {
    let mut bytes = match expression {
        Expr::Delegate { inner, casei } => {
            of_class(&regex_syntax::ParserBuilder::new().case_insensitive(*casei).build().parse(inner).ok()?)
        }
        Expr::Literal { val, .. } => 100 * val.len(),
        Expr::Any { .. } => 1000,
        // The parts of these are compiled separately.
        Expr::LookAround(..) | Expr::AtomicGroup(_) | Expr::Conditional { .. } | Expr::Backref { .. } | Expr::Assertion(_) => 2000,
        _ => 50,
    };
    for child in expression.children_iter() {
        bytes += if bytes < MAX_BYTES { of_expression(child)? } else { 0 };
    }
    Some(
        match expression {
            Expr::Repeat { lo, hi, .. } => bytes.saturating_mul(if *hi == usize::MAX { lo.saturating_add(1) } else { *hi.max(&1) }),
            _ => bytes,
        }
        .min(MAX_BYTES),
    )
}

fn of_class(hir: &Hir) -> usize {
    match hir.kind() {
        HirKind::Class(Class::Unicode(class)) => {
            class.iter().map(|range| if range.end().is_ascii() { 16 } else { 80 }).sum::<usize>() + 100
        }
        kind => kind.subs().iter().map(of_class).sum::<usize>() + 100,
    }
}
