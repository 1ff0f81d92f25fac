//! Padded tables in the layout of Kafka's tools.

use std::fmt::Display;

use crate::context::Context;

pub(crate) struct Table {
    /// The minimum width of each column; `None` hides the column.
    widths: Vec<Option<usize>>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// `columns`: the heading and minimum width of each.
    pub(crate) fn new(columns: &[(&str, usize)]) -> Self {
        let headings = columns.iter().map(|(heading, _)| (*heading).to_owned()).collect();
        Self { widths: columns.iter().map(|(_, width)| Some(*width)).collect(), rows: vec![headings] }
    }

    /// A table whose columns are as wide as their cells.
    pub(crate) fn narrow(headings: &[&str]) -> Self {
        Self::new(&Vec::from_iter(headings.iter().map(|heading| (*heading, 0))))
    }

    /// Hides the columns with these headings unless `shown`. Rows still have their cells.
    pub(crate) fn only_if(mut self, shown: bool, headings: &[&str]) -> Self {
        for (width, heading) in self.widths.iter_mut().zip(&self.rows[0]) {
            *width = width.filter(|_| shown || !headings.contains(&heading.as_str()));
        }
        self
    }

    pub(crate) fn row(&mut self, cells: &[&dyn Display]) {
        assert_eq!(cells.len(), self.widths.len(), "a row has one cell per column");
        self.rows.push(cells.iter().map(printable).collect());
    }

    pub(crate) fn print(&self, context: &mut Context) {
        self.lines(" ").for_each(|line| outln!(context, "{}", line.trim_end()));
    }

    /// With wider gaps, for a table that no script parses.
    pub(crate) fn print_spaced(&self, context: &mut Context) {
        self.lines("  ").for_each(|line| outln!(context, "{}", line.trim_end()));
    }

    /// Every cell is padded and followed by `separator`.
    pub(crate) fn lines(&self, separator: &str) -> impl Iterator<Item = String> {
        let longest = |column: usize| self.rows.iter().map(|row| row[column].chars().count()).max().unwrap_or_default();
        let columns = self.widths.iter().enumerate();
        let widths: Vec<(usize, usize)> = columns.filter_map(|(column, width)| Some((column, longest(column).max((*width)?)))).collect();
        // Not `{:width$}`, which panics above 65,535: an assignment of many partitions is wider.
        let padded = move |cell: &String, width: usize| format!("{cell}{}{separator}", " ".repeat(width - cell.chars().count()));
        self.rows.iter().map(move |row| widths.iter().map(|(column, width)| padded(&row[*column], *width)).collect())
    }
}

/// The lines of a table with wide gaps. `headings` are separated by spaces.
pub fn spaced_table(headings: &str, rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut table = Table::narrow(&Vec::from_iter(headings.split(' ')));
    for row in rows {
        table.row(&Vec::from_iter(row.iter().map(|cell| cell as &dyn Display)));
    }
    table.lines("  ").map(|line| format!("{}\n", line.trim_end())).collect()
}

/// The cell of a value that may be missing or empty.
pub(crate) fn or_dash(value: Option<impl Display>) -> String {
    value.map(|value| value.to_string()).filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned())
}

/// The cell of a text that a client chose, and that may be empty.
pub(crate) fn untrusted_cell(text: &str) -> String {
    or_dash(Some(printable(text)))
}

/// Escapes control characters, so that a text that a client chose can neither add lines nor control the terminal. [`Table::row`] does
/// this for every cell.
pub(crate) fn printable(text: impl Display) -> String {
    let text = text.to_string();
    if !text.contains(char::is_control) {
        return text;
    }
    text.chars().map(|it| if it.is_control() { it.escape_debug().to_string() } else { it.to_string() }).collect()
}

/// The cell of a count, with separators between its thousands. It is `?` if the count is unknown.
pub(crate) fn count_cell(count: Option<i64>) -> String {
    count.map_or_else(|| "?".to_owned(), |count| indicatif::HumanCount(count.max(0).unsigned_abs()).to_string())
}

/// The cell of a size in bytes. It is `?` if the size is unknown.
pub(crate) fn size_cell(bytes: Option<i64>) -> String {
    bytes.map_or_else(|| "?".to_owned(), |bytes| indicatif::HumanBytes(bytes.max(0).unsigned_abs()).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_grow_to_their_longest_cell() {
        let mut table = Table::new(&[("A", 3), ("HIDDEN", 9), ("B", 0)]).only_if(false, &["HIDDEN"]);
        table.row(&[&1, &2, &"x".repeat(70_000)]);
        let lines: Vec<String> = table.lines("|").collect();
        assert!(lines[0].starts_with("A  |B ") && lines[1].starts_with("1  |xx"));
        assert_eq!(lines[0].len(), lines[1].len());
    }

    #[test]
    fn only_control_characters_are_escaped() {
        let mut table = Table::narrow(&["A", "B"]);
        table.row(&[&"a\u{1b}[2J\n\u{9b}", &r#"CN=O'Neil\, "é" कि"#]);
        assert_eq!(table.lines("|").last().unwrap(), r#"a\u{1b}[2J\n\u{9b}|CN=O'Neil\, "é" कि|"#);
    }
}
