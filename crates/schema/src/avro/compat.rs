//! Whether a reader's Avro schema can read a writer's data, with the verdicts of Java's `SchemaCompatibility`.
//!
//! Changes that Java accepts are refused if its reader would then fail or get another value, as after a change of a decimal's scale.

use std::collections::{HashMap, HashSet};

use super::times::Temporal;
use super::{Avro, Field, Id, Kind, Name, Node};
use crate::MAX_DEPTH;
use crate::error::shortened;
use crate::schema::Findings;

/// Wide unions are compared branch by branch, which takes quadratic time.
const MAX_STEPS: usize = 5_000_000;

struct Comparison<'a> {
    reader: &'a Avro,
    writer: &'a Avro,
    /// Pairs of records. One that is still being compared counts as compatible.
    verdicts: HashMap<(Id, Id), bool>,
    steps: usize,
    is_too_complex: bool,
}

impl Avro {
    /// The one branch with which resolution reads `written`. It prefers the writer's own type to a promotion.
    pub(super) fn branch_for(&self, branches: &[Id], written: &Kind) -> Option<usize> {
        let find = |is_match: &dyn Fn(&Kind) -> bool| branches.iter().position(|branch| is_match(&self.node(*branch).kind));
        let has_own_type = |kind: &Kind| kind.type_name() == written.type_name();
        find(&|kind| has_own_type(kind) && kind.branch_name() == written.branch_name())
            .or_else(|| find(&|kind| has_own_type(kind) && names_match(kind, written)))
            .or_else(|| find(&|kind| !has_own_type(kind) && is_promotable(written, kind)))
    }

    pub(crate) fn compare(&self, writer: &Self, findings: &mut Findings) {
        let mut comparison = Comparison { reader: self, writer, verdicts: HashMap::new(), steps: 0, is_too_complex: false };
        let root = self.node(self.root).kind.name().map_or("the root", Name::simple);
        let is_compatible = comparison.reads(self.root, writer.root, root, 0, findings);
        if comparison.is_too_complex {
            findings.0.clear();
            findings.add(root, "TOO_COMPLEX", "the schemas are too large or too deeply nested to compare");
        } else if !is_compatible && findings.0.is_empty() {
            findings.add(root, "TYPE_MISMATCH", "the reader's type cannot read the writer's");
        }
    }
}

impl Comparison<'_> {
    fn reads(&mut self, reader: Id, writer: Id, path: &str, depth: usize, findings: &mut Findings) -> bool {
        self.steps += 1;
        self.is_too_complex |= self.steps > MAX_STEPS || depth > 2 * MAX_DEPTH;
        if self.is_too_complex {
            return false;
        }
        let (ours, theirs) = (self.reader.node(reader), self.writer.node(writer));
        let (rule, reason) = match (&ours.kind, &theirs.kind) {
            (_, Kind::Union(branches)) => {
                return branches.iter().filter(|branch| !self.reads(reader, **branch, path, depth + 1, findings)).count() == 0;
            }
            (Kind::Union(branches), _) => return self.union_reads(branches, writer, path, depth, findings),
            (Kind::Array(ours), Kind::Array(theirs)) => return self.reads(*ours, *theirs, &format!("{path}[]"), depth + 1, findings),
            (Kind::Map(ours), Kind::Map(theirs)) => return self.reads(*ours, *theirs, &format!("{path}{{}}"), depth + 1, findings),
            (ours, theirs) if !is_promotable(theirs, ours) => {
                ("TYPE_MISMATCH", format!("the reader's {} cannot read the writer's {}", ours.branch_name(), theirs.branch_name()))
            }
            (ours, theirs) if !names_match(ours, theirs) => {
                let (ours, theirs) = (ours.branch_name(), theirs.branch_name());
                ("NAME_MISMATCH", format!("the reader's type is named {ours} and the writer's {theirs}; add the writer's name as an alias"))
            }
            (Kind::Record { fields, .. }, Kind::Record { fields: written, .. }) => {
                if let Some(verdict) = self.verdicts.get(&(reader, writer)) {
                    return *verdict;
                }
                self.verdicts.insert((reader, writer), true);
                let verdict = self.fields_read(fields, written, path, depth, findings);
                self.verdicts.insert((reader, writer), verdict);
                return verdict;
            }
            (Kind::Enum { symbols, default, .. }, Kind::Enum { symbols: written, .. }) => {
                self.steps += symbols.len() + written.len();
                let known: HashSet<&String> = symbols.iter().collect();
                let missing: Vec<&str> = written.iter().filter(|symbol| !known.contains(symbol)).map(String::as_str).collect();
                if missing.is_empty() || default.as_ref().is_some_and(|default| known.contains(default)) {
                    return true;
                }
                ("MISSING_ENUM_SYMBOLS", format!("the reader's enum has no default, and lacks the writer's symbols {}", missing.join(", ")))
            }
            (Kind::Fixed { size, .. }, Kind::Fixed { size: written, .. }) if size != written => {
                ("FIXED_SIZE_MISMATCH", format!("the reader's fixed has {size} bytes and the writer's {written}"))
            }
            _ => match changed_meaning(ours, theirs) {
                Some(change) => change,
                None => return true,
            },
        };
        findings.add(path, rule, reason);
        false
    }

    fn union_reads(&mut self, branches: &[Id], writer: Id, path: &str, depth: usize, findings: &mut Findings) -> bool {
        let written = &self.writer.node(writer).kind;
        self.steps += branches.len();
        let Some(index) = self.reader.branch_for(branches, written) else {
            findings.add(
                path,
                "MISSING_UNION_BRANCH",
                format_args!("the reader's union cannot read the writer's {}", written.branch_name()),
            );
            return false;
        };
        self.reads(branches[index], writer, path, depth + 1, findings)
    }

    fn fields_read(&mut self, fields: &[Field], written: &[Field], path: &str, depth: usize, findings: &mut Findings) -> bool {
        self.steps += fields.len() + written.len();
        let by_name: HashMap<&String, &Field> = written.iter().map(|field| (&field.name, field)).collect();
        let mut verdict = true;
        for field in fields {
            let path = shortened(format!("{path}.{}", field.name), 500);
            let mut sources = [&field.name].into_iter().chain(&field.aliases).filter_map(|name| by_name.get(name));
            match sources.next() {
                Some(source) if let Some(other) = sources.find(|other| other.name != source.name) => {
                    let reason =
                        format_args!("the reader's field matches the writer's {} and {}; remove an alias", source.name, other.name);
                    findings.add(&path, "AMBIGUOUS_ALIAS", reason);
                    verdict = false;
                }
                Some(source) => verdict &= self.reads(field.schema, source.schema, &path, depth + 1, findings),
                None if field.default.is_some() => {}
                None => {
                    let reason = format_args!("the writer has no field {}, so the reader's field needs a default", field.name);
                    findings.add(&path, "READER_FIELD_MISSING_DEFAULT_VALUE", reason);
                    verdict = false;
                }
            }
        }
        verdict
    }
}

/// The rule and the reason, if the reader's logical type gives the writer's value another meaning. Adding or removing one does not.
fn changed_meaning(reader: &Node, writer: &Node) -> Option<(&'static str, String)> {
    let [ours, theirs] = [reader, writer].map(|node| node.logical_type().unwrap_or(node.kind.type_name()));
    let other_type = || ("LOGICAL_TYPE_CHANGED", format!("the reader's {ours} means something else than the writer's {theirs}"));
    match (reader.decimal(), writer.decimal()) {
        (Some((_, scale)), Some((_, written))) if scale != written => {
            Some(("DECIMAL_SCALE_CHANGED", format!("the reader's decimal has scale {scale} and the writer's {written}")))
        }
        (Some((precision, _)), Some((written, _))) if precision < written => {
            Some(("DECIMAL_PRECISION_NARROWED", format!("the reader's decimal has precision {precision} and the writer's {written}")))
        }
        (Some(_), None) if matches!(writer.kind, Kind::String) => Some(other_type()),
        (None, Some(_)) if matches!(reader.kind, Kind::String) => Some(other_type()),
        _ => {
            let (read, written) = Temporal::of(reader).zip(Temporal::of(writer))?;
            if !read.has_unit_of(written) {
                return Some(("TIME_UNIT_CHANGED", format!("the reader's {ours} counts other units than the writer's {theirs}")));
            }
            (ours != theirs).then(other_type)
        }
    }
}

pub(super) fn is_promotable(from: &Kind, to: &Kind) -> bool {
    from.type_name() == to.type_name()
        || matches!(
            (from, to),
            (Kind::Int, Kind::Long | Kind::Float | Kind::Double)
                | (Kind::Long, Kind::Float | Kind::Double)
                | (Kind::Float, Kind::Double)
                | (Kind::String, Kind::Bytes)
                | (Kind::Bytes, Kind::String)
        )
}

pub(super) fn names_match(reader: &Kind, writer: &Kind) -> bool {
    reader
        .name()
        .zip(writer.name())
        .is_none_or(|(reader, writer)| reader.simple() == writer.simple() || reader.aliases.contains(&writer.full))
}
