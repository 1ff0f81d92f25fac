//! Collects everything that a schema refers to, from a registry's state or over HTTP.

use std::collections::HashSet;
use std::sync::Arc;

use crate::schema::too_many_references;
use crate::{Definition, Error, Format, MAX_REFERENCED_BYTES, MAX_REFERENCES, Reference, Source};

const MAX_REFERENCE_DEPTH: usize = 100;

/// The schemas that one schema refers to, directly or indirectly.
#[derive(Debug, Default)]
pub struct Referenced(Vec<(String, Arc<Definition>)>);

struct Collector<'a, F> {
    direct: &'a [Reference],
    format: Format,
    fetch: F,
    seen: HashSet<String>,
    bytes: usize,
    found: Referenced,
}

impl Referenced {
    /// Follows the references of `definition` with `fetch`. Where versions compete for a name, that of a direct reference is used.
    pub fn collect<E: From<Error>>(
        definition: &Definition,
        fetch: impl FnMut(&Reference) -> Result<Arc<Definition>, E>,
    ) -> Result<Self, E> {
        let (direct, format) = (&definition.references[..], definition.format);
        if direct.len() > MAX_REFERENCES {
            return Err(too_many_references().into());
        }
        let mut collector = Collector { direct, format, fetch, seen: HashSet::new(), bytes: 0, found: Self::default() };
        collector.visit(direct, 0)?;
        Ok(collector.found)
    }

    /// In the order that [`Schema::parse`](crate::Schema::parse) needs.
    pub fn sources(&self) -> Vec<Source<'_>> {
        self.0.iter().map(|(name, definition)| Source { name, text: &definition.text }).collect()
    }
}

impl<E: From<Error>, F: FnMut(&Reference) -> Result<Arc<Definition>, E>> Collector<'_, F> {
    fn visit(&mut self, references: &[Reference], depth: usize) -> Result<(), E> {
        for reference in references {
            if !self.seen.insert(reference.name.clone()) {
                continue;
            }
            if depth >= MAX_REFERENCE_DEPTH {
                return Err(Error::schema(format_args!("references are nested more than {MAX_REFERENCE_DEPTH} levels deep")).into());
            }
            let definition = (self.fetch)(self.direct.iter().find(|direct| direct.name == reference.name).unwrap_or(reference))?;
            self.bytes += definition.text.len();
            if self.seen.len() > MAX_REFERENCES || self.bytes > MAX_REFERENCED_BYTES {
                return Err(too_many_references().into());
            }
            if definition.format != self.format {
                let (name, found, wanted) = (&reference.name, definition.format.name(), self.format.name());
                return Err(Error::schema(format_args!("the reference {name} is {found}, and the schema is {wanted}")).into());
            }
            self.visit(&definition.references, depth + 1)?;
            self.found.0.push((reference.name.clone(), definition));
        }
        Ok(())
    }
}
