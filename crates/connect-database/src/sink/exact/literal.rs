//! Splits PostgreSQL's literals of composite and range types.

/// The fields of `(1.5,,"a ""b""")`. An empty one is null. `None` if it is no such literal, which the server refuses.
pub(super) fn record_fields(literal: &str) -> Option<Vec<String>> {
    let mut characters = literal.trim().strip_prefix('(')?.strip_suffix(')')?.chars().peekable();
    let mut fields = Vec::new();
    let mut field = String::new();
    let mut is_quoted = false;
    while let Some(character) = characters.next() {
        match character {
            '\\' => field.extend(characters.next()),
            '"' if is_quoted && characters.next_if_eq(&'"').is_some() => field.push('"'),
            '"' => is_quoted = !is_quoted,
            ',' if !is_quoted => fields.push(std::mem::take(&mut field)),
            _ => field.push(character),
        }
    }
    fields.push(field);
    Some(fields)
}

/// The bounds of `["2024-05-06 12:00",)`, or of all ranges of a multirange. It suits numbers and times, which have no such delimiters.
pub(super) fn range_bounds(literal: &str) -> impl Iterator<Item = &str> {
    literal.split(['[', ']', '(', ')', '{', '}', ',', '"']).map(str::trim).filter(|bound| !bound.is_empty() && *bound != "empty")
}
