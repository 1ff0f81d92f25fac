//! Writes Prometheus's text exposition format, version 0.0.4.

use std::fmt::{Display, Write};

/// The `Content-Type` of a response in this format.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

const INFALLIBLE: &str = "writing to a string cannot fail";

/// Starts a metric family. `kind` is `counter`, `gauge` or `histogram`.
pub fn write_family(out: &mut String, name: &str, kind: &str, help: &str) {
    let help = help.replace('\\', r"\\").replace('\n', r"\n");
    writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}").expect(INFALLIBLE);
}

/// Writes one sample. `labels` is empty, or results of [`label`] joined by commas.
pub fn write_sample(out: &mut String, name: &str, labels: &str, value: impl Display) {
    if labels.is_empty() { writeln!(out, "{name} {value}") } else { writeln!(out, "{name}{{{labels}}} {value}") }.expect(INFALLIBLE);
}

/// Returns `name="value"`. The value may be any text; the name must be a valid label name.
pub fn label(name: &str, value: &str) -> String {
    if value.contains(['\\', '"', '\n']) {
        return format!("{name}=\"{}\"", value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"));
    }
    format!("{name}=\"{value}\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_end_a_label_or_a_line() {
        let mut out = String::new();
        write_family(&mut out, "m", "gauge", "a\\b\nm 1");
        write_sample(&mut out, "m", &label("l", "\\\"} 1\nm"), 2);
        write_sample(&mut out, "m", "", 0.5);
        assert_eq!(Vec::from_iter(out.lines()), [r"# HELP m a\\b\nm 1", "# TYPE m gauge", r#"m{l="\\\"} 1\nm"} 2"#, "m 0.5"]);
    }
}
