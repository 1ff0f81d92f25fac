//! Whether a reader's JSON Schema accepts everything that a writer's allows.
//!
//! A schema is split into conjuncts: its own keywords, its `allOf` parts, its `$ref` target, and its `anyOf` and `oneOf`. Each of the
//! reader's conjuncts must follow from one of the writer's. The question is undecidable in general, so some harmless changes are
//! refused. `format` and `unevaluated*` are not compared, as in Confluent's registry.

use std::collections::HashMap;
use std::fmt::Display;

use super::refs::Node;
use super::{JsonSchema, keywords};
use crate::error::shortened;
use crate::json::Json;
use crate::schema::Findings;
use crate::{Incompatibility, MAX_DEPTH, Policy};

pub(super) const MAX_STEPS: usize = 1_000_000;

/// `Err` has the first reason found.
pub(super) type Verdict = Result<(), Box<Incompatibility>>;

pub(super) struct Comparison {
    pub(super) policy: Policy,
    /// A pair that is still being compared counts as compatible.
    verdicts: HashMap<(usize, usize, Option<&'static str>), Verdict>,
    pub(super) steps: usize,
    depth: usize,
}

enum Conjunct<'a> {
    Keywords(Node<'a>),
    Branches {
        nodes: Vec<Node<'a>>,
        is_exclusive: bool,
    },
    /// A `$ref` whose target is unknown.
    Opaque(&'a str),
}

/// A writer's schema, optionally restricted to one of the types that it lists.
#[derive(Clone, Copy)]
pub(super) struct Writer<'a> {
    pub(super) node: Node<'a>,
    pub(super) only: Option<&'static str>,
}

impl JsonSchema {
    pub(crate) fn compare(&self, writer: &Self, policy: Policy, findings: &mut Findings) {
        let texts = |schema: &Self| schema.documents.0.iter().map(|it| (it.name.clone(), it.json.to_string())).collect::<Vec<_>>();
        if texts(self) == texts(writer) {
            return;
        }
        let mut comparison = Comparison { policy, verdicts: HashMap::new(), steps: 0, depth: 0 };
        match comparison.accepts(self.node(), writer.node(), "#") {
            _ if comparison.steps > MAX_STEPS => {
                findings.add("#", "TOO_COMPLEX", "the schemas are too large or too deeply nested to compare")
            }
            Ok(()) => {}
            Err(finding) => findings.add(&finding.path, finding.rule, &finding.reason),
        }
    }
}

pub(super) fn refuse(path: &str, rule: &'static str, reason: impl Display) -> Verdict {
    Err(Box::new(Incompatibility { path: path.to_owned(), rule, reason: reason.to_string() }))
}

/// Any other unknown target may have changed.
fn is_meta_schema(reference: &str) -> bool {
    ["http://json-schema.org/", "https://json-schema.org/"].iter().any(|start| reference.starts_with(start))
}

pub(super) fn below(path: &str, part: impl Display) -> String {
    shortened(format!("{path}/{part}"), 500)
}

impl Comparison {
    pub(super) fn accepts<'a>(&mut self, reader: Node<'a>, writer: Node<'a>, path: &str) -> Verdict {
        // Skipping a plain `$ref` makes a recursive schema return to a pair that is already being compared.
        let [reader, writer] = [reader, writer].map(|node| node.target().filter(|_| node.is_only_reference()).unwrap_or(node));
        self.accepts_part(reader, Writer { node: writer, only: None }, path)
    }

    fn accepts_part(&mut self, reader: Node<'_>, writer: Writer<'_>, path: &str) -> Verdict {
        let pair = (reader.address(), writer.node.address(), writer.only);
        self.steps += if self.depth > MAX_DEPTH { MAX_STEPS } else { 1 };
        if self.steps > MAX_STEPS {
            return refuse(path, "TOO_COMPLEX", "");
        }
        if let Some(verdict) = self.verdicts.get(&pair) {
            return verdict.clone();
        }
        self.verdicts.insert(pair, Ok(()));
        self.depth += 1;
        let (wanted, given) = (self.conjuncts(reader), self.conjuncts(writer.node));
        let is_empty = given.iter().any(|part| matches!(part, Conjunct::Keywords(node) if *node.json == Json::Boolean(false)));
        let verdict =
            wanted.iter().enumerate().filter(|_| !is_empty).try_for_each(|(index, it)| self.follows(it, index, &given, writer, path));
        self.depth -= 1;
        self.verdicts.insert(pair, verdict.clone());
        verdict
    }

    fn conjuncts<'a>(&mut self, node: Node<'a>) -> Vec<Conjunct<'a>> {
        let (mut found, mut pending, mut seen) = (Vec::new(), vec![node], std::collections::HashSet::new());
        while let Some(node) = pending.pop() {
            self.steps += 1;
            if !seen.insert(node.address()) {
                continue;
            }
            match (node.reference(), node.target()) {
                (_, Some(target)) => pending.push(target),
                (Some(reference), None) => found.push(Conjunct::Opaque(reference)),
                (None, None) => {}
            }
            if node.is_only_reference() {
                continue;
            }
            found.push(Conjunct::Keywords(node));
            pending.extend(node.list("allOf").into_iter().rev());
            for (keyword, is_exclusive) in [("anyOf", false), ("oneOf", true)] {
                let nodes = node.list(keyword);
                found.extend((!nodes.is_empty()).then_some(Conjunct::Branches { is_exclusive: is_exclusive && nodes.len() > 1, nodes }));
            }
        }
        found
    }

    /// Whether `wanted`, the reader's conjunct at `index`, follows from one of the writer's.
    fn follows(&mut self, wanted: &Conjunct<'_>, index: usize, given: &[Conjunct<'_>], writer: Writer<'_>, path: &str) -> Verdict {
        // The conjunct at the same place goes first, because its reason is the most telling.
        let counterpart = given.get(index).into_iter().chain(given.iter().enumerate().filter(|(at, _)| *at != index).map(|(_, it)| it));
        let mut first = None;
        for part in counterpart {
            self.steps += 1;
            let verdict = match (wanted, part) {
                _ if self.steps > MAX_STEPS => break,
                (Conjunct::Opaque(wanted), Conjunct::Opaque(given)) if wanted == given && is_meta_schema(wanted) => Ok(()),
                (Conjunct::Keywords(reader), Conjunct::Keywords(node)) => self.keywords(*reader, Writer { node: *node, ..writer }, path),
                (Conjunct::Keywords(reader), Conjunct::Branches { nodes, .. }) => self.each_branch_follows(*reader, nodes, writer, path),
                (Conjunct::Branches { is_exclusive: true, .. }, Conjunct::Branches { is_exclusive: false, nodes }) if nodes.len() > 1 => {
                    refuse(
                        path,
                        "COMBINED_TYPE_CHANGED",
                        "the reader's oneOf refuses values that match several branches of the writer's anyOf",
                    )
                }
                (Conjunct::Branches { nodes: readers, .. }, Conjunct::Branches { nodes, .. }) => nodes
                    .iter()
                    .enumerate()
                    .try_for_each(|(at, node)| self.some_branch_accepts(readers, at, Writer { node: *node, ..writer }, path)),
                _ => continue,
            };
            if verdict.is_ok() {
                return verdict;
            }
            first.get_or_insert(verdict);
        }
        let whole = match wanted {
            Conjunct::Branches { nodes, is_exclusive } => self.branches_accept_whole(nodes, *is_exclusive, writer, path),
            Conjunct::Keywords(reader) => self.keywords(*reader, Writer { node: writer.node.child(&keywords::ANYTHING), ..writer }, path),
            Conjunct::Opaque(reference) => refuse(path, "REFERENCE_CHANGED", format_args!("the reader's {reference} cannot be compared")),
        };
        whole.or_else(|finding| first.unwrap_or(Err(finding)))
    }

    fn each_branch_follows(&mut self, reader: Node<'_>, branches: &[Node<'_>], writer: Writer<'_>, path: &str) -> Verdict {
        self.steps += if self.depth > MAX_DEPTH { MAX_STEPS } else { 0 };
        self.depth += 1;
        let verdict = branches.iter().try_for_each(|node| {
            let given = self.conjuncts(*node);
            let is_empty = *node.json == Json::Boolean(false);
            if is_empty { Ok(()) } else { self.follows(&Conjunct::Keywords(reader), 0, &given, Writer { node: *node, ..writer }, path) }
        });
        self.depth -= 1;
        verdict
    }

    fn branches_accept_whole(&mut self, readers: &[Node<'_>], is_exclusive: bool, writer: Writer<'_>, path: &str) -> Verdict {
        match keywords::types(writer) {
            // A list of types is an anyOf.
            Some(types) if types.len() > 1 && !is_exclusive => types
                .into_iter()
                .try_for_each(|only| self.some_branch_accepts(readers, usize::MAX, Writer { only: Some(only), ..writer }, path)),
            _ => self.some_branch_accepts(readers, usize::MAX, writer, path),
        }
    }

    /// The reader's branch at `index` is the counterpart of `writer`.
    fn some_branch_accepts(&mut self, readers: &[Node<'_>], index: usize, writer: Writer<'_>, path: &str) -> Verdict {
        let mut deepest: Option<Box<Incompatibility>> = None;
        for reader in readers.get(index).into_iter().chain(readers) {
            match self.accepts_part(*reader, writer, path) {
                Ok(()) => return Ok(()),
                Err(_) if self.steps > MAX_STEPS => break,
                Err(finding) if finding.path.len() > deepest.as_ref().map_or(path.len(), |it| it.path.len()) => deepest = Some(finding),
                Err(_) => {}
            }
        }
        deepest.map_or_else(|| refuse(path, "SUM_TYPE_NARROWED", "no branch of the reader accepts all that the writer allows"), Err)
    }
}
