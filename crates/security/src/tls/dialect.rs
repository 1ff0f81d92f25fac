//! Rewrites a Java regular expression so that the regex crate reads it the same way.
//!
//! In Java, `\w`, `\d` and `\s` match only ASCII unless the flag `U` is set, and the flag `i` folds only ASCII unless `u` or `U` is set.
//! The regex crate applies Unicode rules to both, which would map `CN=josé`, or a name with the Kelvin sign, to another principal.

use std::convert::Infallible;
use std::ops::Range;

use regex_syntax::ast::{self, Ast, ClassPerl, ClassPerlKind, ClassSetItem, Flag, FlagsItemKind, Span, Visitor};

/// An invalid pattern is returned unchanged, so that compiling it reports the error.
pub(super) fn from_java(pattern: &str) -> String {
    let Ok(tree) = ast::parse::Parser::new().parse(pattern) else { return pattern.to_owned() };
    let Ok(edits) = ast::visit(&tree, Rewriter::default());
    let mut rewritten = pattern.to_owned();
    for (range, text) in edits.into_iter().rev() {
        rewritten.replace_range(range, &text);
    }
    rewritten
}

#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    unicode_case: bool,
    unicode_classes: bool,
}

#[derive(Default)]
struct Rewriter {
    flags: Flags,
    /// The flags outside each open group.
    outer: Vec<Flags>,
    /// Byte ranges and their replacements, from left to right.
    edits: Vec<(Range<usize>, String)>,
}

impl Rewriter {
    fn folds_ascii(&self) -> bool {
        self.flags.ignores_case && !self.flags.unicode_case && !self.flags.unicode_classes
    }

    fn set_flags(&mut self, flags: &ast::Flags) {
        self.flags = Flags {
            ignores_case: flags.flag_state(Flag::CaseInsensitive).unwrap_or(self.flags.ignores_case),
            unicode_case: flags.flag_state(Flag::Unicode).unwrap_or(self.flags.unicode_case),
            unicode_classes: flags.flag_state(Flag::SwapGreed).unwrap_or(self.flags.unicode_classes),
        };
        // To the regex crate, `U` would swap greedy and lazy repetition.
        for item in flags.items.iter().filter(|item| item.kind == FlagsItemKind::Flag(Flag::SwapGreed)) {
            self.replace(&item.span, "u".to_owned());
        }
    }

    fn replace(&mut self, span: &Span, text: String) {
        self.edits.push((span.start.offset..span.end.offset, text));
    }

    fn insert(&mut self, offset: usize, text: String) {
        self.edits.push((offset..offset, text));
    }
}

impl Visitor for Rewriter {
    type Output = Vec<(Range<usize>, String)>;
    type Err = Infallible;

    fn finish(self) -> Result<Self::Output, Infallible> {
        Ok(self.edits)
    }

    fn visit_pre(&mut self, node: &Ast) -> Result<(), Infallible> {
        match node {
            Ast::Flags(set) => self.set_flags(&set.flags),
            Ast::Group(group) => {
                self.outer.push(self.flags);
                if let Some(flags) = group.flags() {
                    self.set_flags(flags);
                }
            }
            Ast::Literal(literal) if self.folds_ascii() => {
                let class = format!(r"(?-i:[\x{{{:x}}}{}])", u32::from(literal.c), other_case(literal.c, literal.c));
                self.replace(&literal.span, class);
            }
            Ast::ClassPerl(class) if !self.flags.unicode_classes => self.replace(&class.span, format!("(?-i:{})", ascii_class(class))),
            Ast::ClassBracketed(class) if self.folds_ascii() => self.insert(class.span.start.offset, "(?-i:".to_owned()),
            _ => {}
        }
        Ok(())
    }

    fn visit_post(&mut self, node: &Ast) -> Result<(), Infallible> {
        match node {
            Ast::Group(_) => self.flags = self.outer.pop().unwrap_or_default(),
            Ast::ClassBracketed(class) if self.folds_ascii() => self.insert(class.span.end.offset, ")".to_owned()),
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        match item {
            ClassSetItem::Perl(class) if !self.flags.unicode_classes => self.replace(&class.span, ascii_class(class)),
            ClassSetItem::Literal(literal) if self.folds_ascii() => self.insert(literal.span.end.offset, other_case(literal.c, literal.c)),
            ClassSetItem::Range(range) if self.folds_ascii() => self.insert(range.span.end.offset, other_case(range.start.c, range.end.c)),
            _ => {}
        }
        Ok(())
    }
}

fn ascii_class(class: &ClassPerl) -> String {
    let name = match class.kind {
        ClassPerlKind::Digit => "digit",
        ClassPerlKind::Space => "space",
        ClassPerlKind::Word => "word",
    };
    format!("[[:{}{name}:]]", if class.negated { "^" } else { "" })
}

/// A class with the other case of each ASCII letter from `first` to `last`; empty if there is no such letter.
fn other_case(first: char, last: char) -> String {
    let letters = (first..=last.min('z')).filter(char::is_ascii_alphabetic);
    let swapped: String = letters.map(|c| if c.is_ascii_lowercase() { c.to_ascii_uppercase() } else { c.to_ascii_lowercase() }).collect();
    if swapped.is_empty() { swapped } else { format!("[{swapped}]") }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use regex::Regex;

    use super::*;

    #[test]
    fn classes_and_case_folding_are_ascii_unless_a_flag_says_otherwise() {
        let cases = [
            (r"\w+", "jose_1", "josé"),
            (r"[\w.]+", "a.b", "a.é"),
            (r"\W", "é", "e"),
            (r"\d", "3", "\u{663}"),
            (r"a\sb", "a\tb", "a\u{a0}b"),
            (r"[^\s]", "\u{a0}", " "),
            (r"(?i)kafka", "KaFKA", "\u{212a}afka"),
            (r"(?i)[a-z]+", "Ks", "\u{17f}"),
            (r"(?i)\w", "K", "\u{212a}"),
            (r"(?i)[^k-]", "\u{212a}", "K"),
            (r"(?i)é+", "éé", "É"),
            (r"(?i:a)b", "Ab", "AB"),
            (r"((?i)a)b|c", "Ab", "C"),
            (r"(?iu)é", "É", "e"),
            (r"(?U)\w+", "josé", "a b"),
        ];
        for (pattern, accepted, refused) in cases {
            let regex = Regex::new(&format!("^(?:{})$", from_java(pattern))).unwrap();
            assert_eq!((regex.is_match(accepted), regex.is_match(refused)), (true, false), "{pattern} as {regex}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn ascii_text_matches_as_before(
            pattern in r"(\(\?i\))?([abK.+|]|\\[dsS]|\[\^?([bK]|X-c|\\d){1,3}-?\]|\(\?-?i:[aK]\)){1,5}",
            text in "[aAbBkK1 _-]{0,4}",
        ) {
            let find = |pattern: &str| Regex::new(pattern).ok().map(|regex| regex.find(&text).map(|found| found.range()));
            prop_assert_eq!(find(&from_java(&pattern)), find(&pattern));
        }
    }
}
