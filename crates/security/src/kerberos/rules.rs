//! `sasl.kerberos.principal.to.local.rules`: turns a Kerberos principal into a user name.
//!
//! ```text
//! rules = rule { "," rule }
//! rule  = "DEFAULT" | "RULE:[" count ":" format "]" [ "(" pattern ")" ] [ "s/" pattern "/" replacement "/" [ "g" ] ] [ "/" ] [ "L" | "U" ]
//! ```
//!
//! As in Kafka, no delimiter can be escaped.

use super::KerberosError;
use super::java_regex::{Pattern, Piece};

const MAX_RULES: usize = 256;
const MAX_PRINCIPAL_BYTES: usize = 1024;

/// The rules of one listener.
#[derive(Debug)]
pub struct NameRules {
    rules: Vec<Option<Rule>>,
    default_realm: Option<String>,
}

/// A rule other than `DEFAULT`.
#[derive(Debug)]
struct Rule {
    components: usize,
    /// Group 0 is the realm, and the others are the principal's components.
    format: Vec<Piece>,
    filter: Option<Pattern>,
    /// With the number of matches to replace.
    substitution: Option<(Pattern, Vec<Piece>, usize)>,
    case: Option<fn(&str) -> String>,
}

/// A rule that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("rule {number}: {reason}")]
pub struct RuleError {
    number: usize,
    reason: String,
}

impl NameRules {
    /// `DEFAULT` applies to the principals of `default_realm`.
    pub fn parse(text: &str, default_realm: Option<String>) -> Result<Self, RuleError> {
        let rules = milena_config::property::list(text).zip(1..).map(|(rule, number)| {
            let parsed = match rule {
                _ if number > MAX_RULES => Err(format!("there can be at most {MAX_RULES} rules")),
                "DEFAULT" => Ok(None),
                _ => Rule::parse(rule).map(Some),
            };
            parsed.map_err(|reason| RuleError { number, reason })
        });
        Ok(Self { rules: rules.collect::<Result<_, _>>()?, default_realm })
    }

    /// The result of the first rule that applies to `principal`, which is `name@REALM` or `name/instance@REALM`.
    pub fn apply(&self, principal: &str) -> Result<String, KerberosError> {
        let refused = |reason: &str| {
            let shown: String = principal.chars().take(MAX_PRINCIPAL_BYTES).collect();
            KerberosError::new(format_args!("the Kerberos principal {shown:?} {reason}"))
        };
        let parts = split(principal).ok_or_else(|| refused("is anonymous, or not of the form name[/instance]@REALM"))?;
        for rule in &self.rules {
            let user = match (rule, parts.as_slice()) {
                (Some(rule), _) => rule.apply(&parts).map_err(refused)?,
                (None, [realm, name, ..]) if Some(*realm) == self.default_realm.as_deref() => Some((*name).to_owned()),
                (None, _) => None,
            };
            match user {
                Some(user) if user.is_empty() || user.contains(['/', '@']) => {
                    return Err(refused(&format!("maps to {user:?}, but a user name cannot be empty or contain `/` or `@`")));
                }
                Some(user) => return Ok(user),
                None => {}
            }
        }
        Err(refused("matches none of sasl.kerberos.principal.to.local.rules"))
    }
}

/// The realm, followed by the components. The library writes a separator inside a component with a backslash.
fn split(principal: &str) -> Option<Vec<&str>> {
    let is_special = |c: char| c.is_control() || matches!(c, '\\' | '\u{2028}' | '\u{2029}');
    let (name, realm) = principal.split_once('@').filter(|(_, realm)| !realm.contains(['@', '/']))?;
    let is_valid = principal.len() <= MAX_PRINCIPAL_BYTES && !principal.contains(is_special) && name != "WELLKNOWN/ANONYMOUS";
    Some(std::iter::once(realm).chain(name.split('/')).collect::<Vec<_>>()).filter(|parts| is_valid && parts.len() <= 3)
}

impl Rule {
    fn parse(text: &str) -> Result<Self, String> {
        const SYNTAX: &str = "expected DEFAULT or RULE:[n:format](pattern)s/from/to/ with an optional g and /L or /U, and no comma inside";
        let (head, mut rest) = text.strip_prefix("RULE:[").and_then(|rest| rest.split_once(']')).ok_or(SYNTAX)?;
        let (count, format) = head.split_once(':').ok_or(SYNTAX)?;
        let components = number(count).ok_or(SYNTAX)?;
        let mut rule = Self { components, format: parse_format(format, components)?, filter: None, substitution: None, case: None };
        if let Some(after) = rest.strip_prefix('(') {
            let (pattern, after) = after.split_once(')').ok_or(SYNTAX)?;
            (rule.filter, rest) = (Some(Pattern::new(pattern)?), after);
        }
        if let Some(after) = rest.strip_prefix("s/") {
            let (from, after) = after.split_once('/').ok_or(SYNTAX)?;
            let (to, after) = after.split_once('/').ok_or(SYNTAX)?;
            let (limit, after) = after.strip_prefix('g').map_or((1, after), |after| (usize::MAX, after));
            let from = Pattern::new(from)?;
            let to = from.replacement(to)?;
            (rule.substitution, rest) = (Some((from, to, limit)), after);
        }
        rule.case = match rest.strip_prefix('/').unwrap_or(rest) {
            "" => None,
            "L" => Some(str::to_lowercase),
            "U" => Some(str::to_uppercase),
            _ => return Err(SYNTAX.to_owned()),
        };
        Ok(rule)
    }

    fn apply(&self, parts: &[&str]) -> Result<Option<String>, &'static str> {
        if parts.len().checked_sub(1) != Some(self.components) {
            return Ok(None);
        }
        let mut name = String::new();
        for piece in &self.format {
            match piece {
                Piece::Literal(c) => name.push(*c),
                Piece::Group(index) => name.push_str(parts.get(*index).unwrap_or(&"")),
            }
        }
        let mut patterns = self.filter.iter().chain(self.substitution.iter().map(|(from, ..)| from));
        if !name.is_ascii() && patterns.any(|pattern| pattern.ignores_case) {
            return Err("is not ASCII, which a rule with (?i) requires");
        }
        if self.filter.as_ref().is_some_and(|filter| !filter.matches(&name)) {
            return Ok(None);
        }
        if let Some((from, to, limit)) = &self.substitution {
            name = from.replace(&name, to, *limit);
        }
        Ok(Some(self.case.map_or_else(|| name.clone(), |change| change(&name))))
    }
}

fn parse_format(format: &str, components: usize) -> Result<Vec<Piece>, String> {
    let mut parts = format.split('$');
    let mut pieces: Vec<Piece> = parts.next().unwrap_or_default().chars().map(Piece::Literal).collect();
    for part in parts {
        let (digits, rest) = part.split_at(part.bytes().take_while(u8::is_ascii_digit).count());
        let index = number(digits).filter(|index| *index <= components);
        pieces.push(Piece::Group(index.ok_or_else(|| format!("the format can refer only to $0 to ${components}"))?));
        pieces.extend(rest.chars().map(Piece::Literal));
    }
    Ok(pieces)
}

fn number(digits: &str) -> Option<usize> {
    digits.parse().ok().filter(|_| !digits.starts_with('+'))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn apply(rules: &str, principal: &str) -> Option<String> {
        NameRules::parse(rules, Some("HOME".to_owned())).unwrap().apply(principal).ok()
    }

    /// The Kerberos suite checks the same file against Kafka's implementation.
    #[test]
    fn names_are_those_of_kafka() {
        for line in include_str!("../../tests/kerberos-rules.txt").lines().filter(|line| !line.starts_with('#')) {
            let [rules, principal, user] = line.split(" | ").collect::<Vec<_>>().try_into().unwrap();
            let parsed = NameRules::parse(rules, Some("HOME".to_owned()));
            let outcome = parsed.map_or("INVALID".to_owned(), |rules| rules.apply(principal).unwrap_or("REFUSED".to_owned()));
            assert_eq!(outcome, user, "{line}");
        }
    }

    #[test]
    fn what_could_get_another_meaning_than_in_java_is_refused() {
        for rule in ["(a*+)", "s/(?=a)//", r"s/(a)\1//", "s/(?U)a//", "s/[+--]//", "s/a/$1/", "s/a/$/", "s/a/${b}/", r"(\h)"] {
            let error = NameRules::parse(&format!("DEFAULT,RULE:[1:$1]{rule}"), None).unwrap_err().to_string();
            assert!(error.starts_with("rule 2: "), "{rule}: {error}");
        }
        assert!(NameRules::parse("RULE:[1:$2]", None).is_err() && NameRules::parse(&"DEFAULT,".repeat(MAX_RULES + 1), None).is_err());
        assert_eq!(apply("RULE:[1:$1]s/(?i)kafka/admin/", "\u{212a}afka@HOME"), None);
        assert_eq!(apply("RULE:[1:$1]s/.*//", "a@HOME"), None);
        for principal in ["WELLKNOWN/ANONYMOUS@HOME", r"admin\/x@HOME", "a\r@HOME", "a", &format!("{}@HOME", "a".repeat(1024))] {
            assert_eq!(apply("DEFAULT", principal), None, "{principal}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn default_admits_only_the_default_realm(name in "[a-zé.]{1,5}", instance in "(/[a-z]{1,3})?", realm in "HOME|home|HOME2|X.HOME") {
            prop_assert_eq!(apply("DEFAULT", &format!("{name}{instance}@{realm}")), (realm == "HOME").then_some(name));
        }

        #[test]
        fn any_rule_is_refused_or_gives_a_simple_name(
            rule in r"RULE:\[[12]:(\$[012]|[a@/]){0,3}\](\([a.*\[\]\\wQ^é]{0,4}\))?(s/[a.*?()|\\Wé@]{0,4}/[$01b\\]{0,3}/g?)?/?[LU]?",
            principal in "[aé/@]{0,5}@HOME",
        ) {
            if let Ok(Ok(user)) = NameRules::parse(&rule, None).map(|rules| rules.apply(&principal)) {
                prop_assert!(!user.is_empty() && !user.contains(['/', '@']));
            }
        }

        #[test]
        fn a_quoted_pattern_matches_only_itself(text in r"[a.*+?(\[\]{}|^$<>é-]{1,6}", other in "[a.é]{1,6}") {
            let rule = format!(r"RULE:[1:$1](\Q{text}\E)");
            prop_assert_eq!(apply(&rule, &format!("{text}@R")), Some(text.clone()));
            prop_assert_eq!(apply(&rule, &format!("{other}@R")).is_some(), other == text);
        }
    }
}
