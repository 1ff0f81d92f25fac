//! Follows `$ref` within a schema and its references.

use std::collections::{HashMap, HashSet};

use jsonschema::Draft;

use super::{Documents, JsonSchema};
use crate::json::Json;
use crate::{Error, Result};

/// The longest chain of `$ref`, `allOf` and similar keywords that apply to one value.
const MAX_CHAIN: usize = 32;
/// The most subschemas that apply to one value.
const MAX_EXPANSION: usize = 100_000;
/// Keywords whose subschemas apply to the value itself.
const IN_PLACE: [&str; 7] = ["allOf", "anyOf", "oneOf", "not", "if", "then", "else"];
const IN_PLACE_MAPS: [&str; 2] = ["dependencies", "dependentSchemas"];
const NESTED: [&str; 8] = [
    "items",
    "prefixItems",
    "additionalItems",
    "contains",
    "additionalProperties",
    "propertyNames",
    "unevaluatedItems",
    "unevaluatedProperties",
];
const NESTED_MAPS: [&str; 4] = ["properties", "patternProperties", "definitions", "$defs"];

/// A subschema, with what is needed to follow its `$ref`s.
#[derive(Clone, Copy)]
pub struct Node<'a> {
    /// The subschema.
    pub json: &'a Json,
    /// The nearest enclosing schema that has an `$id`, or else the document.
    base: &'a Json,
    document: usize,
    documents: &'a Documents,
}

/// The subschemas of a document that have an `$id` or an anchor, as paths of child indexes. Anchors start with `#`.
pub(super) struct Targets(HashMap<String, Vec<usize>>);

impl Targets {
    pub(super) fn of(root: &Json) -> Self {
        fn collect(json: &Json, path: &mut Vec<usize>, targets: &mut HashMap<String, Vec<usize>>) {
            let anchors = ["$anchor", "$dynamicAnchor"].into_iter().filter_map(|name| Some(format!("#{}", json.get(name)?.as_str()?)));
            for name in anchors.chain(id(json).map(str::to_owned)) {
                targets.entry(name).or_insert_with(|| path.clone());
            }
            for (index, child) in (0..).map_while(|index| Some((index, nth(json, index)?))) {
                path.push(index);
                collect(child, path, targets);
                path.pop();
            }
        }
        let mut targets = HashMap::new();
        collect(root, &mut Vec::new(), &mut targets);
        Self(targets)
    }
}

fn nth(json: &Json, index: usize) -> Option<&Json> {
    json.as_array().map_or_else(|| json.members().get(index).map(|(_, value)| value), |items| items.get(index))
}

fn id(json: &Json) -> Option<&str> {
    json.get("$id").or_else(|| json.get("id"))?.as_str().map(|id| id.strip_suffix('#').unwrap_or(id)).filter(|id| !id.is_empty())
}

/// Whether one URL is the other, or a relative form of it.
fn is_same_resource(a: &str, b: &str) -> bool {
    let ends_with = |whole: &str, tail: &str| {
        let tail = tail.trim_start_matches("../").trim_start_matches("./").trim_start_matches('/');
        !tail.is_empty() && whole.strip_suffix(tail).is_some_and(|rest| rest.is_empty() || rest.ends_with('/'))
    };
    ends_with(a, b) || ends_with(b, a)
}

impl Documents {
    /// The reference that `url` names: by exact name or `$id`, or else the longest name that is a relative form of it.
    pub(super) fn find(&self, url: &str) -> Option<usize> {
        let names =
            self.0.iter().enumerate().skip(1).flat_map(|(index, it)| [Some(&*it.name), id(&it.json)].map(|name| Some((name?, index))));
        let matching = names.flatten().filter(|(name, _)| is_same_resource(name, url));
        matching.max_by_key(|(name, _)| (*name == url, name.len())).map(|(_, index)| index)
    }
}

impl JsonSchema {
    pub(crate) fn node(&self) -> Node<'_> {
        Node { json: self.root(), base: self.root(), document: 0, documents: &self.documents }
    }
}

impl<'a> Node<'a> {
    /// `json`, which is part of this subschema, as a subschema.
    #[must_use]
    pub fn child(self, json: &'a Json) -> Self {
        // Each draft knows one spelling of the identifier, and ignores it where `$ref` replaces the other keywords.
        let keyword = if self.documents.0[self.document].draft == Draft::Draft4 { "id" } else { "$id" };
        let has_url = json.get(keyword).and_then(Json::as_str).is_some_and(|id| !id.is_empty() && !id.starts_with('#'));
        let child = Self { json, ..self };
        if has_url && !child.is_only_reference() { Self { base: json, ..child } } else { child }
    }

    /// The subschema under `keyword`.
    pub fn get(self, keyword: &str) -> Option<Self> {
        self.json.get(keyword).map(|json| self.child(json))
    }

    /// The subschemas in the array under `keyword`.
    pub fn list(self, keyword: &str) -> Vec<Self> {
        self.json.get(keyword).and_then(Json::as_array).unwrap_or_default().iter().map(|json| self.child(json)).collect()
    }

    /// The subschemas in the object under `keyword`.
    pub fn named(self, keyword: &str) -> Vec<(&'a str, Self)> {
        self.json.get(keyword).map_or(&[][..], Json::members).iter().map(|(name, json)| (name.as_str(), self.child(json))).collect()
    }

    pub(super) fn reference(self) -> Option<&'a str> {
        ["$ref", "$dynamicRef", "$recursiveRef"].into_iter().find_map(|keyword| self.json.get(keyword)?.as_str())
    }

    /// Before draft 2019-09, `$ref` replaces the keywords beside it.
    pub(super) fn is_only_reference(self) -> bool {
        self.reference().is_some() && matches!(self.documents.0[self.document].draft, Draft::Draft4 | Draft::Draft6 | Draft::Draft7)
    }

    /// What `$ref` refers to. `None` without a `$ref`, or if the target is not in the documents, as for a meta-schema.
    pub fn target(self) -> Option<Self> {
        let reference = self.reference()?;
        let (url, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let resource = if url.is_empty() { Self { json: self.base, ..self } } else { self.resource(url)? };
        let Some(pointer) = fragment.strip_prefix('/') else {
            return if fragment.is_empty() {
                Some(resource)
            } else {
                resource.at(self.documents.0[resource.document].targets.0.get(&format!("#{fragment}"))?)
            };
        };
        pointer.split('/').try_fold(resource, |node, part| {
            let part = percent_encoding::percent_decode_str(part).decode_utf8_lossy().replace("~1", "/").replace("~0", "~");
            Some(node.child(node.json.get(&part).or_else(|| node.json.as_array()?.get(part.parse::<usize>().ok()?))?))
        })
    }

    fn resource(self, url: &str) -> Option<Self> {
        let embedded = &self.documents.0[self.document].targets.0;
        if let Some(path) = embedded.get(url) {
            return self.at(path);
        }
        match self.documents.find(url) {
            Some(document) => Self { document, ..self }.at(&[]),
            None => self.at(embedded.iter().filter(|(id, _)| is_same_resource(id, url)).map(|(_, path)| path).min()?),
        }
    }

    fn at(self, path: &[usize]) -> Option<Self> {
        let root = &self.documents.0[self.document].json;
        path.iter().try_fold(Self { json: root, base: root, ..self }, |node, index| Some(node.child(nth(node.json, *index)?)))
    }

    /// Whether the subschema's draft has `keyword`. An older draft ignores it.
    pub(super) fn knows(self, keyword: &str) -> bool {
        let drafts = [Draft::Draft4, Draft::Draft6, Draft::Draft7, Draft::Draft201909, Draft::Draft202012];
        let since = match keyword {
            "const" | "contains" | "propertyNames" => 1,
            "if" => 2,
            "dependentRequired" | "dependentSchemas" | "minContains" | "maxContains" => 3,
            "prefixItems" => 4,
            _ => 0,
        };
        drafts[since..].contains(&self.documents.0[self.document].draft)
    }

    pub(super) fn address(self) -> usize {
        std::ptr::from_ref(self.json).addr()
    }

    fn subschemas(self, single: &[&str], maps: &[&str]) -> Vec<Self> {
        let listed = single.iter().flat_map(|keyword| self.get(keyword).into_iter().chain(self.list(keyword)));
        let all = listed.chain(maps.iter().flat_map(|keyword| self.named(keyword)).map(|(_, node)| node));
        all.filter(|node| matches!(node.json, Json::Object(_))).collect()
    }
}

/// Refuses a schema whose validation of a single value would not end, or would exhaust the stack. Returns the most subschemas that
/// apply to one value.
pub(super) fn check_expansion(root: Node<'_>) -> Result<usize> {
    let (mut pending, mut seen, mut measured) = (vec![root], HashSet::new(), HashMap::new());
    while let Some(node) = pending.pop() {
        if seen.insert(node.address()) {
            measure(node, 0, &mut measured)?;
            pending.extend(
                node.subschemas(&IN_PLACE, &IN_PLACE_MAPS).into_iter().chain(node.subschemas(&NESTED, &NESTED_MAPS)).chain(node.target()),
            );
        }
    }
    Ok(measured.into_values().map(|(_, size)| size).max().unwrap_or(1))
}

/// The longest chain from `node`, and the number of subschemas that it applies.
fn measure(node: Node<'_>, depth: usize, measured: &mut HashMap<usize, (usize, usize)>) -> Result<(usize, usize)> {
    let too_long = || Error::schema(format_args!("`$ref`, `allOf` and similar keywords form a cycle, or a chain longer than {MAX_CHAIN}"));
    if let Some(known) = measured.get(&node.address()) {
        return Ok(*known);
    }
    if depth > MAX_CHAIN {
        return Err(too_long());
    }
    let (mut chain, mut size) = (0, 1);
    for next in node.subschemas(&IN_PLACE, &IN_PLACE_MAPS).into_iter().chain(node.target()) {
        let (length, count) = measure(next, depth + 1, measured)?;
        (chain, size) = (chain.max(length + 1), size + count);
        if size > MAX_EXPANSION {
            return Err(Error::schema(format_args!("more than {MAX_EXPANSION} subschemas apply to one value")));
        }
    }
    measured.insert(node.address(), (chain, size));
    if chain > MAX_CHAIN { Err(too_long()) } else { Ok((chain, size)) }
}
