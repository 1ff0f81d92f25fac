//! The tokens and paths that filters and lists of columns have in common.

use regex::Regex;

use crate::path::{Path, Root, Step};

/// Each step parses its part of the document again.
pub(crate) const MAX_STEPS: usize = 16;

pub(crate) struct Parser<'a> {
    pub(crate) rest: &'a str,
    /// What the errors call the text.
    pub(crate) subject: &'static str,
}

macro_rules! token {
    ($pattern:literal) => {{
        static TOKEN: std::sync::LazyLock<regex::Regex> =
            std::sync::LazyLock::new(|| regex::Regex::new($pattern).expect("the pattern is valid"));
        &TOKEN
    }};
}
pub(crate) use token;

impl<'a> Parser<'a> {
    pub(crate) fn path(&mut self) -> Result<Path, String> {
        let is_integer = self.take(token!(r"^\s*(int)\s*\(")).is_some();
        let expected = "a path that starts with `key`, `value` or `headers`, such as value.status";
        let root = match self.expect(token!(r"^\s*(key|value|headers)\b"), expected)? {
            "key" => Root::Key,
            "value" => Root::Value,
            _ => Root::Header(self.header_name()?),
        };
        let mut steps = Vec::new();
        if is_integer {
            self.expect(token!(r"^\s*(\))"), "`)`, because int() reads a whole key, value or header")?;
            return Ok(Path { root, steps, is_integer });
        }
        while let Some(step) = self.step()? {
            steps.push(step);
        }
        if steps.len() > MAX_STEPS {
            return Err(format!("a path may have at most {MAX_STEPS} steps"));
        }
        Ok(Path { root, steps, is_integer })
    }

    /// Many headers have dots in their names, so only a name in brackets can be followed by `.field`.
    fn header_name(&mut self) -> Result<String, String> {
        const EXPECTED: &str = "the name of a header, as in headers.trace-id or headers[\"any name\"]";
        if let Some(name) = self.take(token!(r"^\.([\w$@.-]+)")) {
            return Ok(name.to_owned());
        }
        self.expect(token!(r"^(\[)"), EXPECTED)?;
        let name = self.quoted()?.ok_or_else(|| self.unexpected(EXPECTED))?;
        self.expect(token!(r"^(\])"), "]").map(|_| name)
    }

    fn step(&mut self) -> Result<Option<Step>, String> {
        if let Some(name) = self.take(token!(r"^\.([\w$@-]+)")) {
            return Ok(Some(Step::Name(name.to_owned())));
        } else if self.take(token!(r"^(\[)")).is_none() {
            return Ok(None);
        }
        let step = match self.quoted()? {
            Some(name) => Step::Name(name),
            None => self.expect(token!(r"^([0-9]{1,9}|\*)"), "an index, * or a quoted name")?.parse().map_or(Step::AnyElement, Step::Index),
        };
        self.expect(token!(r"^(\])"), "]").map(|_| Some(step))
    }

    pub(crate) fn quoted(&mut self) -> Result<Option<String>, String> {
        if let Some(text) = self.take(token!(r#"^\s*("(?:[^"\\]|\\.)*")"#)) {
            return serde_json::from_str(text).map(Some).map_err(|_| format!("{text} is not a valid JSON string"));
        }
        Ok(self.take(token!(r"^\s*'([^']*)'")).map(str::to_owned))
    }

    /// Consumes the match of `token`, and returns its group.
    pub(crate) fn take(&mut self, token: &Regex) -> Option<&'a str> {
        let (whole, [group]) = token.captures(self.rest)?.extract();
        self.rest = &self.rest[whole.len()..];
        Some(group)
    }

    pub(crate) fn expect(&mut self, token: &Regex, expected: &str) -> Result<&'a str, String> {
        self.take(token).ok_or_else(|| self.unexpected(expected))
    }

    fn unexpected(&self, expected: &str) -> String {
        let subject = self.subject;
        match self.rest.trim() {
            "" => format!("the {subject} ends early: expected {expected}"),
            rest => format!("the {subject} is invalid at `{rest:.20}`: expected {expected}"),
        }
    }
}
