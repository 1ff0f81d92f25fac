//! Java's JAAS login configuration, as `sasl.jaas.config` and JAAS files have it.
//!
//! ```text
//! file    = { name "{" { entry } "}" ";" }
//! entry   = module flag { name "=" value } ";"
//! ```
//!
//! Names and values are words or quoted strings. `//` and `/* */` are comments. Errors give a line, never the text, because any
//! token may be a misplaced password.
#![deny(clippy::indexing_slicing, clippy::unwrap_used, clippy::panic)]

mod known;

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use milena_config::encoding::{Comments, decode_with_comments};

use crate::sasl::Mechanism;
use crate::{ConfigError, Options, ReadFile};

/// The Java system property that names a JAAS file. It is accepted as an option too.
pub const FILE_OPTION: &str = "java.security.auth.login.config";
const INLINE_OPTION: &str = "sasl.jaas.config";
const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// One login module and its options.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    pub module: String,
    pub options: Options,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("JAAS syntax error in line {line}: expected {expected}")]
pub struct SyntaxError {
    line: usize,
    expected: &'static str,
}

/// The entry for `mechanism`: from `sasl.jaas.config`, else from the first of `sections` that the JAAS file has.
///
/// For OAUTHBEARER, the entry's trust store for HTTPS endpoints defaults to `javax.net.ssl.trustStore`.
pub fn find(options: &Options, mechanism: Mechanism, sections: &[&str], read: ReadFile<'_>) -> Result<Option<Entry>, ConfigError> {
    let entry = find_module(options, mechanism.name(), mechanism.login_module(), sections, read)?;
    if mechanism != Mechanism::OAuthBearer {
        return Ok(entry);
    }
    let is_written = entry.is_some();
    let module = entry.map(|entry| entry.options).unwrap_or_default().or_default_trust_store(options);
    Ok((is_written || module != Options::default()).then(|| Entry { module: mechanism.login_module().to_owned(), options: module }))
}

/// As [`find`], for the mechanism whose login module is the class `module`.
pub(crate) fn find_module(
    options: &Options,
    mechanism: &str,
    module: &str,
    sections: &[&str],
    read: ReadFile<'_>,
) -> Result<Option<Entry>, ConfigError> {
    let option = if options.get(INLINE_OPTION).is_some() { INLINE_OPTION } else { FILE_OPTION };
    let entries = find_written(options, mechanism, module, sections, read)?;
    for entry in &entries {
        if entry.options.require_resolved().is_err() {
            return Err(ConfigError::new(
                option,
                "an entry has a placeholder; config providers apply to sasl.jaas.config, not to JAAS files",
            ));
        }
        // Java replaces `${name}` in a file with a system property. Taken literally, the reference would be the password.
        let has_reference = |value: &str| value.split_once("${").is_some_and(|(_, rest)| rest.contains('}'));
        if let Some((name, _)) = entry.options.with_prefix("").find(|(_, value)| option == FILE_OPTION && has_reference(value)) {
            let remedy = "write the value itself, or use a config provider in sasl.jaas.config";
            return Err(ConfigError::new(
                option,
                format_args!("`{name}` refers to a Java system property, which is not expanded; {remedy}"),
            ));
        }
        known::check_options(entry).map_err(|reason| ConfigError::new(option, reason))?;
    }
    if !known::has_passwords(module) && entries.iter().any(|entry| Some(entry) != entries.first()) {
        return Err(ConfigError::new(option, format_args!("the section has several entries of {module}; keep one")));
    }
    // As in Kafka, the first entry that has an option decides its value.
    let merged = entries.iter().rev().flat_map(|entry| entry.options.with_prefix("")).collect();
    Ok((!entries.is_empty()).then(|| Entry { module: module.to_owned(), options: merged }))
}

/// Whether the options name a JAAS file that has an entry in one of `sections`.
pub fn file_has_section(options: &Options, sections: &[&str], read: ReadFile<'_>) -> Result<bool, ConfigError> {
    Ok(!read_section(options, sections, read)?.is_empty())
}

fn find_written(
    options: &Options,
    mechanism: &str,
    module: &str,
    sections: &[&str],
    read: ReadFile<'_>,
) -> Result<Vec<Entry>, ConfigError> {
    let is_for_mechanism = |entry: &Entry| entry.module == module;
    let Some(text) = options.get(INLINE_OPTION) else {
        return Ok(read_section(options, sections, read)?.into_iter().filter(is_for_mechanism).collect());
    };
    let entries = parse_entries(text).map_err(|error| ConfigError::new(INLINE_OPTION, error))?;
    match entries.as_slice() {
        [entry] if is_for_mechanism(entry) => Ok(entries),
        _ => Err(ConfigError::new(INLINE_OPTION, format_args!("{mechanism} needs exactly one entry, of {module}"))),
    }
}

/// The first of `sections` that has entries. Java treats an empty section as absent.
fn read_section(options: &Options, sections: &[&str], read: ReadFile<'_>) -> Result<Vec<Entry>, ConfigError> {
    let Some(bytes) = options.file(FILE_OPTION, read)? else { return Ok(Vec::new()) };
    let text = decode_with_comments(&bytes, Comments::Slashes).map_err(|error| ConfigError::new(FILE_OPTION, error))?;
    let mut file = parse_file(&text).map_err(|error| ConfigError::new(FILE_OPTION, error))?;
    Ok(sections.iter().find_map(|name| file.remove(*name).filter(|entries| !entries.is_empty())).unwrap_or_default())
}

/// Parses the value of `sasl.jaas.config`.
pub fn parse_entries(text: &str) -> Result<Vec<Entry>, SyntaxError> {
    Parser::new(text).entries(&Token::End)
}

/// Parses a JAAS file into its sections.
pub fn parse_file(text: &str) -> Result<BTreeMap<String, Vec<Entry>>, SyntaxError> {
    let (mut parser, mut sections) = (Parser::new(text), BTreeMap::new());
    loop {
        let name = match parser.next()? {
            Token::End => return Ok(sections),
            Token::Text(name) if !sections.contains_key(&name) => name,
            Token::Text(_) | Token::Symbol(_) => return Err(parser.error("the name of a new section")),
        };
        parser.expect('{', "`{`")?;
        sections.insert(name, parser.entries(&Token::Symbol('}'))?);
        parser.expect(';', "`;` after `}`")?;
    }
}

#[derive(PartialEq)]
enum Token {
    Text(String),
    Symbol(char),
    End,
}

struct Parser<'a> {
    chars: Peekable<Chars<'a>>,
    line: usize,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str) -> Self {
        Self { chars: text.chars().peekable(), line: 1 }
    }

    fn entries(&mut self, end: &Token) -> Result<Vec<Entry>, SyntaxError> {
        let mut entries = Vec::new();
        loop {
            match self.next()? {
                token if token == *end => return Ok(entries),
                Token::Text(module) => entries.push(self.entry(module)?),
                Token::Symbol(_) | Token::End => return Err(self.error("the name of a login module")),
            }
        }
    }

    fn entry(&mut self, module: String) -> Result<Entry, SyntaxError> {
        if !matches!(self.next()?, Token::Text(flag) if FLAGS.iter().any(|known| known.eq_ignore_ascii_case(&flag))) {
            return Err(self.error("required, requisite, sufficient or optional"));
        }
        let mut options = Options::default();
        loop {
            let name = match self.next()? {
                Token::Symbol(';') => return Ok(Entry { module, options }),
                Token::Text(name) => name,
                Token::Symbol(_) | Token::End => return Err(self.error("an option or `;`")),
            };
            self.expect('=', "`=`; quote values that contain special characters")?;
            let Token::Text(value) = self.next()? else { return Err(self.error("a value")) };
            options.set(name, value);
        }
    }

    fn expect(&mut self, symbol: char, expected: &'static str) -> Result<(), SyntaxError> {
        if self.next()? == Token::Symbol(symbol) { Ok(()) } else { Err(self.error(expected)) }
    }

    fn next(&mut self) -> Result<Token, SyntaxError> {
        loop {
            match self.advance() {
                None => return Ok(Token::End),
                Some(c) if c.is_whitespace() && c.is_ascii() => {}
                // Java reads it as part of the adjacent name or password.
                Some(c) if c.is_whitespace() => return Err(self.error("an ASCII space instead of a Unicode one")),
                Some('/') if self.chars.peek() == Some(&'/') => while self.advance().is_some_and(|c| c != '\n' && c != '\r') {},
                Some('/') if self.chars.next_if_eq(&'*').is_some() => self.skip_block_comment()?,
                Some(quote @ ('"' | '\'')) => return self.quoted(quote).map(Token::Text),
                Some(first) if is_word(first) => {
                    let rest = std::iter::from_fn(|| self.chars.next_if(|c| is_word(*c)));
                    return Ok(Token::Text(std::iter::once(first).chain(rest).collect()));
                }
                Some(symbol) => return Ok(Token::Symbol(symbol)),
            }
        }
    }

    fn skip_block_comment(&mut self) -> Result<(), SyntaxError> {
        while self.advance().ok_or_else(|| self.error("`*/`"))? != '*' || self.chars.next_if_eq(&'/').is_none() {}
        Ok(())
    }

    fn quoted(&mut self, quote: char) -> Result<String, SyntaxError> {
        let (mut text, unclosed) = (String::new(), self.error("a closing quote"));
        loop {
            match self.advance() {
                None | Some('\n' | '\r') => return Err(unclosed),
                Some(c) if c == quote => return Ok(text),
                Some('\\') => text.extend(self.escaped()),
                Some(c) => text.push(c),
            }
        }
    }

    /// The escapes of Java's `StreamTokenizer`.
    fn escaped(&mut self) -> Option<char> {
        Some(match self.advance()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                let rest = std::iter::from_fn(|| self.chars.next_if(|c| c.is_digit(8))).take(if first <= '3' { 2 } else { 1 });
                char::from_u32(std::iter::once(first).chain(rest).filter_map(|c| c.to_digit(8)).fold(0, |code, digit| code * 8 + digit))?
            }
            other => other,
        })
    }

    fn advance(&mut self) -> Option<char> {
        self.chars.next().inspect(|c| self.line += usize::from(*c == '\n'))
    }

    fn error(&self, expected: &'static str) -> SyntaxError {
        SyntaxError { line: self.line, expected }
    }
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '.' | '-' | '_' | '$' | '*')
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FILE: &str = "// users\nKafkaServer {\n  org.apache.kafka.common.security.plain.PlainLoginModule required /* a * b */\n  \
                        username=admin password=\"s3cret\" user_admin='s3cret';\n  \
                        org.apache.kafka.common.security.scram.ScramLoginModule REQUIRED username=\"scram\";\n};\n\
                        inner.KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required username=inner; };\n";

    fn username(file: &[u8], mechanism: Mechanism, sections: &[&str]) -> Option<String> {
        let entry = find(&[(FILE_OPTION, "f")].into_iter().collect(), mechanism, sections, &|_| Ok(file.to_vec())).unwrap();
        entry.map(|entry| entry.options.get("username").unwrap().to_owned())
    }

    #[test]
    fn the_first_section_present_and_the_mechanism_select_the_entry() {
        let file = FILE.as_bytes();
        assert_eq!(username(file, Mechanism::Plain, &["inner.KafkaServer", "KafkaServer"]).unwrap(), "inner");
        assert_eq!(username(file, Mechanism::Plain, &["outer.KafkaServer", "KafkaServer"]).unwrap(), "admin");
        assert_eq!(username(file, "SCRAM-SHA-512".parse().unwrap(), &["KafkaServer"]).unwrap(), "scram");
        assert_eq!(username(file, Mechanism::OAuthBearer, &["KafkaServer"]), None);
    }

    fn in_file(mechanism: Mechanism, entries: &[&str]) -> Result<Options, String> {
        let entries: String = entries.iter().map(|options| format!("{} required {options};", mechanism.login_module())).collect();
        let read = |_: &std::path::Path| Ok(format!("own {{}}; KafkaServer {{ {entries} }};").into_bytes());
        let found = find(&[(FILE_OPTION, "f")].into_iter().collect(), mechanism, &["own", "KafkaServer"], &read);
        found.map(|entry| entry.unwrap().options).map_err(|error| error.to_string())
    }

    #[test]
    fn plain_entries_are_merged_and_the_first_password_wins() {
        let options = in_file(Mechanism::Plain, &["user_ann=a", "user_ann=other user_bob=b"]).unwrap();
        assert_eq!((options.get("user_ann"), options.get("user_bob")), (Some("a"), Some("b")));
    }

    #[test]
    fn what_java_would_read_differently_is_refused_by_name() {
        let cases: [(Mechanism, &[&str], &str); 8] = [
            (Mechanism::Plain, &["user_a=\"x${hunter2}\""], "`user_a` refers to a Java system property"),
            (Mechanism::Plain, &["user_a=a", "user_b=\"${hunter2}\""], "`user_b` refers to"),
            (Mechanism::Plain, &["user_a=hunter2\u{a0}"], "an ASCII space"),
            (Mechanism::Plain, &["User_a=hunter2"], "unknown option `User_a`"),
            (Mechanism::OAuthBearer, &["oauth.valid.issuer.uri=hunter2"], "set sasl.oauthbearer.expected.issuer"),
            (Mechanism::OAuthBearer, &["oauth.custom.claim.check=hunter2"], "`oauth.custom.claim.check`"),
            (Mechanism::OAuthBearer, &["unsecuredValidatorRequiredScope=a"], "`unsecuredValidatorRequiredScope`"),
            (Mechanism::OAuthBearer, &["clientId=a", "clientId=b"], "several entries"),
        ];
        for (mechanism, entries, reason) in cases {
            let error = in_file(mechanism, entries).unwrap_err();
            assert!(error.contains(reason) && !error.contains("hunter2"), "{error}");
        }
        assert!(in_file(Mechanism::Plain, &["user_a=\"}${\" serviceName=kafka"]).is_ok());
    }

    #[test]
    fn files_from_windows_read_like_clean_ones() {
        let windows = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [windows.as_bytes(), &utf16] {
            assert_eq!(username(file, Mechanism::Plain, &["KafkaServer"]).unwrap(), "admin");
        }
    }

    #[test]
    fn quoted_values_keep_special_characters() {
        let entries = parse_entries(r#"m required a=" x;//\"\\\101\t" "b@c"=1;"#).unwrap();
        let options = &entries.first().unwrap().options;
        assert_eq!((options.verbatim("a"), options.get("b@c")), (Some(" x;//\"\\A\t"), Some("1")));
    }

    #[test]
    fn errors_give_the_line_and_not_the_text() {
        let texts = [
            "m required\np=hunter2",
            "m\nhunter2;",
            "m required\nhunter2;",
            "m required\np=\"hunter2;\n",
            "m required\np=a!hunter2;",
            "\n/*",
        ];
        for text in texts {
            let error = parse_entries(text).unwrap_err().to_string();
            assert!(error.contains("line 2") && !error.contains("hunter2"), "{error}");
        }
        assert!(parse_file("a {}; a {};").is_err() && parse_file("a { m required; }").is_err());
        assert!(!format!("{:?}", parse_file(FILE).unwrap()).contains("s3cret"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_escaped_value_round_trips(value in "[^\r\n]{0,20}") {
            let text = format!("m required p=\"{}\";", value.replace('\\', "\\\\").replace('"', "\\\""));
            let entries = parse_entries(&text).unwrap();
            prop_assert_eq!(entries.first().unwrap().options.verbatim("p"), Some(value.as_str()));
        }
    }
}
