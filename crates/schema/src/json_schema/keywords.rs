//! Compares the keywords of two subschemas, apart from `$ref`, `allOf`, `anyOf` and `oneOf`.

use std::collections::{HashMap, HashSet};

use regex::{Regex, RegexBuilder};

use super::compat::{Comparison, MAX_STEPS, Verdict, Writer, below, refuse};
use super::patterns::Pattern;
use super::refs::Node;
use crate::Policy;
use crate::json::{Json, java_decimal, unscaled};

pub(super) static ANYTHING: Json = Json::Boolean(true);
const TYPES: [&str; 7] = ["null", "boolean", "integer", "number", "string", "array", "object"];
/// What compiling a pattern counts against the comparison's steps.
const PATTERN_STEPS: usize = 200;
/// Its size counts too, which bounds the memory of all patterns together.
const BYTES_PER_STEP: usize = 32;
const MAX_PATTERN_BYTES: usize = 1 << 20;

/// The schemas that an object's members have.
struct Members<'a> {
    named: HashMap<&'a str, Node<'a>>,
    patterns: Vec<(&'a str, Option<Regex>, Node<'a>)>,
    others: Node<'a>,
}

/// The types that a writer allows; `None` for all.
pub(super) fn types(writer: Writer<'_>) -> Option<Vec<&'static str>> {
    let json = writer.node.json;
    let type_of = |value: &Json| if value.as_number::<i128>().is_some() { "integer" } else { value.type_name() };
    let names: Vec<&str> = match (json.get("type"), json.get("const"), json.get("enum").and_then(Json::as_array)) {
        (Some(listed), ..) => listed.as_array().unwrap_or(std::slice::from_ref(listed)).iter().filter_map(Json::as_str).collect(),
        (None, Some(value), _) => vec![type_of(value)],
        (None, None, Some(values)) => values.iter().map(type_of).collect(),
        (None, None, None) => return writer.only.map(|only| vec![only]),
    };
    let listed: Vec<&'static str> = TYPES.into_iter().filter(|name| names.contains(name)).collect();
    Some(writer.only.filter(|only| listed.contains(only)).map_or(listed, |only| vec![only]))
}

impl Comparison {
    pub(super) fn keywords(&mut self, reader: Node<'_>, writer: Writer<'_>, path: &str) -> Verdict {
        if *reader.json == Json::Boolean(false) {
            return refuse(path, "TYPE_NARROWED", "the reader allows no value here, and the writer does");
        }
        let written = types(writer).unwrap_or_else(|| TYPES.to_vec());
        let read = reader.json.get("type").and_then(|_| types(Writer { node: reader, only: None })).unwrap_or_else(|| TYPES.to_vec());
        if let Some(name) = written.iter().find(|name| !(read.contains(name) || **name == "integer" && read.contains(&"number"))) {
            return refuse(path, "TYPE_NARROWED", format_args!("the writer allows {name}, and the reader only {}", read.join(" or ")));
        }
        let writer = writer.node;
        let is_activated = |keyword: &str| reader.knows(keyword) && !writer.knows(keyword) && writer.json.get(keyword).is_some();
        if let Some((keyword, _)) = reader.json.members().iter().find(|(keyword, _)| is_activated(keyword)) {
            return refuse(&below(path, keyword), "DRAFT_CHANGED", "the writer's draft ignores this keyword, and the reader's applies it");
        }
        self.values(reader.json, writer.json, path)?;
        if written.contains(&"string") {
            counts(reader.json, writer.json, ["minLength", "maxLength"], path)?;
            unchanged(reader.json, writer.json, "pattern", path)?;
        }
        if written.contains(&"number") || written.contains(&"integer") {
            numbers(reader.json, writer.json, path)?;
        }
        if written.contains(&"array") {
            self.arrays(reader, writer, path)?;
        }
        if written.contains(&"object") {
            self.objects(reader, writer, path)?;
        }
        self.conditions(reader, writer, path)
    }

    fn values(&mut self, reader: &Json, writer: &Json, path: &str) -> Verdict {
        unchanged(reader, writer, "const", path)?;
        let Some(allowed) = reader.get("enum").and_then(Json::as_array) else { return Ok(()) };
        let Some(written) = writer.get("enum").and_then(Json::as_array) else {
            return refuse(path, "ENUM_ADDED", "the reader has an enum, and the writer does not");
        };
        self.steps += (allowed.len() + written.len()) / 8;
        let allowed: HashSet<String> = allowed.iter().map(canonical).collect();
        let missing = written.iter().find(|value| !allowed.contains(&canonical(value)));
        missing
            .map_or(Ok(()), |value| refuse(path, "ENUM_ARRAY_NARROWED", format_args!("the reader's enum lacks the writer's value {value}")))
    }

    fn arrays(&mut self, reader: Node<'_>, writer: Node<'_>, path: &str) -> Verdict {
        counts(reader.json, writer.json, ["minItems", "maxItems"], path)?;
        if reader.json.get("uniqueItems") == Some(&Json::Boolean(true)) {
            unchanged(reader.json, writer.json, "uniqueItems", path)?;
        }
        let ((read, read_rest), (written, written_rest)) = (items(reader), items(writer));
        for index in 0..read.len().max(written.len()) {
            let (reader, writer) = (read.get(index).copied().unwrap_or(read_rest), written.get(index).copied().unwrap_or(written_rest));
            let is_added_to_open = index >= written.len() && is_open(written_rest);
            if self.policy == Policy::Strict || !(is_added_to_open || index >= read.len() && is_closed(read_rest)) {
                self.accepts(reader, writer, &below(path, format_args!("items/{index}")))?;
            }
        }
        self.accepts(read_rest, written_rest, &below(path, "items"))?;
        let Some(contains) = reader.get("contains") else { return Ok(()) };
        let Some(written) = writer.get("contains") else { return refuse(path, "CONTAINS_ADDED", "only the reader has `contains`") };
        counts(reader.json, writer.json, ["minContains", "maxContains"], path)?;
        if reader.json.get("maxContains").is_some() {
            // More items would match a wider schema, and count against the limit.
            self.accepts(written, contains, &below(path, "contains"))?;
        }
        self.accepts(contains, written, &below(path, "contains"))
    }

    fn objects(&mut self, reader: Node<'_>, writer: Node<'_>, path: &str) -> Verdict {
        counts(reader.json, writer.json, ["minProperties", "maxProperties"], path)?;
        let (read, written) = (self.members(reader), self.members(writer));
        let [required, was_required] = [reader, writer].map(|node| names(node.json.get("required")).collect::<HashSet<_>>());
        for name in names(reader.json.get("required")).filter(|name| !was_required.contains(name)) {
            if !read
                .named
                .get(name)
                .is_some_and(|node| [Some(*node), node.target()].iter().flatten().any(|it| it.json.get("default").is_some()))
            {
                let reason = format_args!("the reader requires {name:?} without a default, and the writer may omit it");
                return refuse(&below(path, "required"), "REQUIRED_ATTRIBUTE_ADDED", reason);
            }
        }
        let removed = writer.named("properties").into_iter().filter(|(name, _)| !read.named.contains_key(name));
        for (name, _) in reader.named("properties").into_iter().chain(removed) {
            self.steps += 1 + read.patterns.len() + written.patterns.len();
            let (ours, theirs, path) = (read.schema_of(name), written.schema_of(name), below(path, format_args!("properties/{name}")));
            // A pattern applies to declared properties too. One that the writer has as well is compared below.
            for (pattern, _, node) in read.patterns.iter().filter(|(_, regex, _)| regex.as_ref().is_some_and(|it| it.is_match(name))) {
                if written.patterns.iter().all(|(other, ..)| other != pattern) {
                    self.accepts(*node, theirs, &path)?;
                }
            }
            let is_lenient = self.policy == Policy::Lenient;
            if !written.named.contains_key(name) && is_open(theirs) {
                let has_default = ours.json.get("default").is_some();
                if !(is_lenient && (!required.contains(name) || has_default)) && self.accepts(ours, theirs, &path).is_err() {
                    let reason = "the writer's object is open, so it may have any value under this name, which the reader restricts; \
                        use \"additionalProperties\": false from the first version, or the compatibility policy LENIENT";
                    return refuse(&path, "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", reason);
                }
            } else if !read.named.contains_key(name) && is_closed(ours) {
                if !is_closed(theirs) && (!is_lenient || was_required.contains(name)) {
                    return refuse(
                        &path,
                        "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                        "the writer has this property, and the reader forbids it",
                    );
                }
            } else {
                self.accepts(ours, theirs, &path)?;
            }
        }
        for (pattern, ..) in read.patterns.iter().chain(&written.patterns) {
            self.accepts(read.of_pattern(pattern), written.of_pattern(pattern), &below(path, format_args!("patternProperties/{pattern}")))?;
        }
        self.accepts(read.others, written.others, &below(path, "additionalProperties"))?;
        if let Some(allowed) = reader.get("propertyNames") {
            self.accepts(allowed, writer.get("propertyNames").unwrap_or(writer.child(&ANYTHING)), &below(path, "propertyNames"))?;
        }
        self.dependencies(reader, writer, path)
    }

    fn members<'a>(&mut self, node: Node<'a>) -> Members<'a> {
        let mut patterns = Vec::new();
        for (pattern, schema) in node.named("patternProperties") {
            self.steps += PATTERN_STEPS;
            let parsed = (self.steps <= MAX_STEPS).then(|| Pattern::parse(pattern).ok()).flatten();
            self.steps += parsed.as_ref().map_or(0, |it| it.state_bytes.min(MAX_PATTERN_BYTES) / BYTES_PER_STEP);
            let compile = |it: Pattern<'_>| RegexBuilder::new(&it.rust).size_limit(MAX_PATTERN_BYTES).dfa_size_limit(0).build().ok();
            patterns.push((pattern, parsed.filter(|_| patterns.len() < 1000).and_then(compile), schema));
        }
        Members {
            named: node.named("properties").into_iter().collect(),
            patterns,
            others: node.get("additionalProperties").unwrap_or(node.child(&ANYTHING)),
        }
    }

    fn dependencies(&mut self, reader: Node<'_>, writer: Node<'_>, path: &str) -> Verdict {
        const KEYWORDS: [&str; 3] = ["dependencies", "dependentRequired", "dependentSchemas"];
        let is_list = |node: &Node<'_>| node.json.as_array().is_some();
        let written: HashMap<_, _> =
            KEYWORDS.iter().flat_map(|keyword| writer.named(keyword)).map(|(name, it)| ((name, is_list(&it)), it)).collect();
        for (name, node) in KEYWORDS.iter().flat_map(|keyword| reader.named(keyword)) {
            let (theirs, path) = (written.get(&(name, is_list(&node))), below(path, format_args!("dependencies/{name}")));
            let implied: HashSet<&str> = names(theirs.map(|it| it.json)).collect();
            if !is_list(&node) {
                self.accepts(node, theirs.copied().unwrap_or(writer.child(&ANYTHING)), &path)?;
            } else if let Some(added) = names(Some(node.json)).find(|it| !implied.contains(it)) {
                return refuse(
                    &path,
                    "DEPENDENCY_ARRAY_EXTENDED",
                    format_args!("only the reader requires {added:?} together with {name:?}"),
                );
            }
        }
        Ok(())
    }

    fn conditions(&mut self, reader: Node<'_>, writer: Node<'_>, path: &str) -> Verdict {
        if let Some(excluded) = reader.get("not")
            && writer.get("not").is_none_or(|written| self.accepts(written, excluded, path).is_err())
        {
            return refuse(&below(path, "not"), "NOT_TYPE_EXTENDED", "the reader excludes values that the writer does not");
        }
        let Some(condition) = reader.get("if") else { return Ok(()) };
        let is_same = writer.get("if").is_some_and(|it| self.accepts(condition, it, path).and(self.accepts(it, condition, path)).is_ok());
        for keyword in ["then", "else"] {
            let written = writer.get(keyword).filter(|_| is_same).unwrap_or(writer.child(&ANYTHING));
            reader.get(keyword).map_or(Ok(()), |read| self.accepts(read, written, &below(path, keyword)))?;
        }
        Ok(())
    }
}

impl<'a> Members<'a> {
    fn schema_of(&self, name: &str) -> Node<'a> {
        let matching =
            || self.patterns.iter().find(|(_, regex, _)| regex.as_ref().is_some_and(|it| it.is_match(name))).map(|(.., node)| *node);
        self.named.get(name).copied().or_else(matching).unwrap_or(self.others)
    }

    fn of_pattern(&self, wanted: &str) -> Node<'a> {
        self.patterns.iter().find(|(pattern, ..)| *pattern == wanted).map_or(self.others, |(.., node)| *node)
    }
}

/// The schemas of a tuple's items, and that of the items after them.
fn items(node: Node<'_>) -> (Vec<Node<'_>>, Node<'_>) {
    let is_old_tuple = node.json.get("items").and_then(Json::as_array).is_some();
    let (first, rest) = if is_old_tuple { ("items", "additionalItems") } else { ("prefixItems", "items") };
    (node.list(first), node.get(rest).unwrap_or(node.child(&ANYTHING)))
}

fn is_open(node: Node<'_>) -> bool {
    !is_closed(node) && node.json.members().is_empty()
}

fn is_closed(node: Node<'_>) -> bool {
    *node.json == Json::Boolean(false)
}

fn names(list: Option<&Json>) -> impl Iterator<Item = &str> {
    list.and_then(Json::as_array).unwrap_or_default().iter().filter_map(Json::as_str)
}

/// Equal for equal values, such as `1` and `1.0`.
fn canonical(value: &Json) -> String {
    value
        .clone()
        .sorted()
        .with_fractions(|text| text.parse::<f64>().ok().map(|number| number.to_string()).or_else(|| java_decimal(text)))
        .to_string()
}

fn unchanged(reader: &Json, writer: &Json, keyword: &str, path: &str) -> Verdict {
    match reader.get(keyword) {
        Some(value) if writer.get(keyword).map(canonical) != Some(canonical(value)) => narrowed(reader, writer, keyword, path),
        _ => Ok(()),
    }
}

fn narrowed(reader: &Json, writer: &Json, keyword: &str, path: &str) -> Verdict {
    let [ours, theirs] = [reader, writer].map(|json| json.get(keyword).map_or_else(|| "not set".to_owned(), Json::to_string));
    refuse(&below(path, keyword), "CONSTRAINT_NARROWED", format_args!("{keyword} is {ours} for the reader and {theirs} for the writer"))
}

fn counts(reader: &Json, writer: &Json, [least, most]: [&str; 2], path: &str) -> Verdict {
    let bound = |json: &Json, keyword, default| json.get(keyword).and_then(Json::as_number).unwrap_or(default);
    let unset = if least == "minContains" { 1.0 } else { 0.0 };
    if bound(reader, least, unset) > bound(writer, least, unset) {
        return narrowed(reader, writer, least, path);
    }
    if bound(reader, most, f64::INFINITY) < bound(writer, most, f64::INFINITY) { narrowed(reader, writer, most, path) } else { Ok(()) }
}

fn numbers(reader: &Json, writer: &Json, path: &str) -> Verdict {
    for (inclusive, exclusive, sign) in [("minimum", "exclusiveMinimum", 1.0), ("maximum", "exclusiveMaximum", -1.0)] {
        // A higher pair is a tighter bound. In draft 4, the exclusive keyword is a boolean.
        let bound = |json: &Json| {
            let number = |keyword| json.get(keyword).and_then(Json::as_number::<f64>).map_or(f64::NEG_INFINITY, |number| number * sign);
            let (closed, open) = ((number(inclusive), json.get(exclusive) == Some(&Json::Boolean(true))), number(exclusive));
            if open > f64::NEG_INFINITY && open >= closed.0 { ((open, true), exclusive) } else { (closed, inclusive) }
        };
        // A double cannot tell large integers apart.
        let exact = |json: &Json| json.get(bound(json).1)?.as_number::<i128>();
        let is_tighter =
            exact(reader).zip(exact(writer)).is_some_and(|(ours, theirs)| if sign > 0.0 { ours > theirs } else { ours < theirs });
        if bound(reader).0 > bound(writer).0 || bound(reader).0 == bound(writer).0 && is_tighter {
            return narrowed(reader, writer, bound(reader).1, path);
        }
    }
    let Some(step) = reader.get("multipleOf") else { return Ok(()) };
    let is_same = unchanged(reader, writer, "multipleOf", path);
    if writer.get("multipleOf").and_then(|written| divides(step, written)) == Some(true) { Ok(()) } else { is_same }
}

/// In decimal arithmetic, because 0.3 is not a multiple of 0.1 in binary. `None` if the numbers are too far apart.
fn divides(divisor: &Json, number: &Json) -> Option<bool> {
    let ((divisor, divisor_scale), (number, number_scale)) = (unscaled(&divisor.to_string())?, unscaled(&number.to_string())?);
    let scale = divisor_scale.max(number_scale);
    let widened =
        |digits: String, own: i64| digits.parse::<i128>().ok()?.checked_mul(10_i128.checked_pow(u32::try_from(scale - own).ok()?)?);
    Some(widened(number, number_scale)?.checked_rem(widened(divisor, divisor_scale)?)? == 0)
}
