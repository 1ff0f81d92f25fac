//! `ssl.principal.mapping.rules` (KIP-371): turns the subject of a client certificate into a user name.
//!
//! ```text
//! rules = rule { "," rule }
//! rule  = "DEFAULT" | "RULE:" pattern "/" replacement "/" [ "L" | "U" ]
//! ```
//!
//! The first rule whose pattern matches the whole subject applies. A backslash escapes a slash.
#![deny(clippy::indexing_slicing, clippy::unwrap_used, clippy::panic)]

use std::str::FromStr;

use regex::{Regex, RegexBuilder};

/// The memory that one compiled pattern may take.
const MAX_REGEX_BYTES: usize = 4 << 20;
const MAX_RULES: usize = 256;

#[derive(Debug)]
pub struct MappingRules(Vec<Rule>);

#[derive(Debug)]
enum Rule {
    Default,
    Replace { whole: Regex, pattern: Regex, replacement: String, case: Option<Case> },
}

#[derive(Debug, Clone, Copy)]
enum Case {
    Lower,
    Upper,
}

/// Rules are numbered from 1.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum MappingError {
    #[error("rule {0} is neither DEFAULT nor RULE:pattern/replacement/ with an optional L or U")]
    Syntax(usize),
    #[error("the pattern of rule {0} is invalid, or uses look-around or backreferences, which are not supported: {1}")]
    Pattern(usize, regex::Error),
    #[error("there are more than {MAX_RULES} rules")]
    TooMany,
}

impl FromStr for MappingRules {
    type Err = MappingError;

    fn from_str(text: &str) -> Result<Self, MappingError> {
        let (mut rules, mut rest) = (Vec::new(), text.trim());
        while !rest.is_empty() {
            let number = rules.len() + 1;
            if number > MAX_RULES {
                return Err(MappingError::TooMany);
            }
            let (rule, after) = match rest.strip_prefix("DEFAULT") {
                Some(after) => (Rule::Default, after),
                None => parse_rule(rest, number)?,
            };
            rules.push(rule);
            let (junk, after) = after.split_once(',').unwrap_or((after, ""));
            if !junk.trim().is_empty() {
                return Err(MappingError::Syntax(number));
            }
            rest = after.trim_start_matches(|c: char| c == ',' || c.is_whitespace());
        }
        Ok(Self(rules))
    }
}

impl MappingRules {
    /// `None` if no rule matches.
    pub fn apply(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| {
            let Rule::Replace { whole, pattern, replacement, case } = rule else { return Some(subject.to_owned()) };
            let name = whole.is_match(subject).then(|| pattern.replace_all(subject, replacement))?;
            Some(match case {
                Some(Case::Lower) => name.to_lowercase(),
                Some(Case::Upper) => name.to_uppercase(),
                None => name.into_owned(),
            })
        })
    }
}

fn parse_rule(text: &str, number: usize) -> Result<(Rule, &str), MappingError> {
    let (source, rest) = text.strip_prefix("RULE:").and_then(until_slash).ok_or(MappingError::Syntax(number))?;
    let (replacement, rest) = until_slash(rest).ok_or(MappingError::Syntax(number))?;
    let (case, rest) = match rest.split_at_checked(1) {
        Some(("L", rest)) => (Some(Case::Lower), rest),
        Some(("U", rest)) => (Some(Case::Upper), rest),
        _ => (None, rest),
    };
    let compile =
        |source: &str| RegexBuilder::new(source).size_limit(MAX_REGEX_BYTES).build().map_err(|e| MappingError::Pattern(number, e));
    let source = super::dialect::from_java(source);
    let (pattern, whole) = (compile(&source)?, compile(&format!(r"\A(?:{source})\z"))?);
    let replacement = translate(replacement, pattern.captures_len());
    Ok((Rule::Replace { whole, pattern, replacement, case }, rest))
}

/// Splits at the first slash that is not escaped.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut chars = text.char_indices();
    loop {
        match chars.next()? {
            (index, '/') => return text.get(..index).zip(text.get(index + 1..)),
            (_, '\\') => drop(chars.next()),
            _ => {}
        }
    }
}

/// From Java's replacement syntax to the regex crate's. As in Kafka, a reference to a group that does not exist is literal text.
fn translate(java: &str, groups: usize) -> String {
    let (mut chars, mut translated) = (java.chars().peekable(), String::new());
    while let Some(c) = chars.next() {
        let literal = match c {
            '\\' => chars.next().unwrap_or('\\'),
            '$' if chars.peek() == Some(&'{') => {
                translated.push('$');
                continue;
            }
            '$' => {
                let mut group = None;
                while let Some(digit) = chars.peek().and_then(|c| c.to_digit(10)) {
                    let Some(longer) = Some(group.unwrap_or(0) * 10 + digit as usize).filter(|longer| *longer < groups) else { break };
                    group = Some(longer);
                    chars.next();
                }
                translated.push_str(&group.map_or("$$".to_owned(), |group| format!("${{{group}}}")));
                continue;
            }
            other => other,
        };
        translated.extend(std::iter::repeat_n(literal, if literal == '$' { 2 } else { 1 }));
    }
    translated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_matching_rule_applies() {
        let rules =
            r"RULE:^CN=(.*?),OU=ops.*$/$1/L, RULE:^CN=(\w+),OU=(\w+)$/$1_at_$2/U ,RULE:^CN=(?<a>.)\/(.)$/${a}\/$20$3\$/,RULE:OU=x/no/";
        let cases = [
            ("CN=Ann,OU=ops,O=x", Some("ann")),
            ("CN=bob,OU=dev", Some("BOB_AT_DEV")),
            ("CN=josé,OU=dev", None),
            ("CN=a/b", Some("a/b0$3$")),
            ("CN=c,OU=x,O=partial match", None),
        ];
        for (subject, name) in cases {
            assert_eq!(rules.parse::<MappingRules>().unwrap().apply(subject).as_deref(), name);
            let with_default: MappingRules = format!("{rules},DEFAULT").parse().unwrap();
            assert_eq!(with_default.apply(subject).as_deref(), name.or(Some(subject)));
        }
    }

    #[test]
    fn malformed_rules_are_refused() {
        for rule in
            ["default", "DEFAULTS", "RULE:a/b", "RULE:a/b/X", "RULE:a/b/LU", r"RULE:a\/b/", "RULE:(/b/", "RULE:a)(b/c/", "RULE:(?=a)/b/"]
        {
            let error = format!("DEFAULT,{rule}").parse::<MappingRules>().unwrap_err();
            assert!(error.to_string().contains("rule 2"), "{rule}: {error}");
        }
        assert_eq!("DEFAULT,".repeat(MAX_RULES + 1).parse::<MappingRules>().unwrap_err(), MappingError::TooMany);
        assert!("RULE:(.{999}){999}/a/".parse::<MappingRules>().is_err());
    }
}
