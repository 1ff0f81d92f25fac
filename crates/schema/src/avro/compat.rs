//! Whether a reader's Avro schema can read a writer's data, with the verdicts of Java's `SchemaCompatibility`.
//!
//! One rule is added: a decimal's scale must not change, because the same bytes would then be another number.

use std::collections::{HashMap, HashSet};

use super::times::Temporal;
use super::{Avro, Field, Id, Kind, Name};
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
            _ => match (ours.decimal(), theirs.decimal()) {
                (Some((_, scale)), Some((_, written))) if scale != written => {
                    ("DECIMAL_SCALE_CHANGED", format!("the reader's decimal has scale {scale} and the writer's {written}"))
                }
                _ if Temporal::of(ours).zip(Temporal::of(theirs)).is_some_and(|(ours, theirs)| !ours.has_unit_of(theirs)) => {
                    let [ours, theirs] = [ours, theirs].map(|node| node.logical_type().unwrap_or_default());
                    ("TIME_UNIT_CHANGED", format!("the reader's {ours} counts other units than the writer's {theirs}"))
                }
                _ => return true,
            },
        };
        findings.add(path, rule, reason);
        false
    }

    fn union_reads(&mut self, branches: &[Id], writer: Id, path: &str, depth: usize, findings: &mut Findings) -> bool {
        let (written, mut nearest) = (&self.writer.node(writer).kind, Findings::default());
        self.steps += branches.len();
        // Resolution prefers the writer's own type to a promotion, so no other branch can excuse a changed scale.
        let is_own_type = |branch: &Id| self.reader.node(*branch).kind.branch_name() == written.branch_name();
        let selected = self.writer.node(writer).decimal().and_then(|_| branches.iter().position(is_own_type));
        for branch in selected.map_or(branches, |index| &branches[index..=index]) {
            let kind = &self.reader.node(*branch).kind;
            if is_promotable(written, kind) && names_match(kind, written) && self.reads(*branch, writer, path, depth + 1, &mut nearest) {
                return true;
            }
        }
        nearest.0.iter().for_each(|finding| findings.add(&finding.path, finding.rule, &finding.reason));
        if nearest.0.is_empty() {
            findings.add(
                path,
                "MISSING_UNION_BRANCH",
                format_args!("the reader's union cannot read the writer's {}", written.branch_name()),
            );
        }
        false
    }

    fn fields_read(&mut self, fields: &[Field], written: &[Field], path: &str, depth: usize, findings: &mut Findings) -> bool {
        self.steps += fields.len() + written.len();
        let by_name: HashMap<&String, &Field> = written.iter().map(|field| (&field.name, field)).collect();
        let mut verdict = true;
        for field in fields {
            let path = shortened(format!("{path}.{}", field.name), 500);
            match [&field.name].into_iter().chain(&field.aliases).find_map(|name| by_name.get(name)) {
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
