//! Figures, tables and JSON as text. Whatever a terminal would act on is escaped.

use farshore_types::name::{is_hidden, printable};
use serde::Serialize;

/// JSON in which every character that a terminal would act on is escaped as `\u009b`. JSON itself demands that only for some.
pub fn json(value: &impl Serialize, pretty: bool) -> String {
    let text = if pretty { serde_json::to_string_pretty(value) } else { serde_json::to_string(value) };
    let text = text.expect("views are plain data and always serialise");
    if !text.chars().any(|letter| letter != '\n' && is_hidden(letter)) {
        return text;
    }
    let escaped = |letter: char| match letter {
        '\n' => "\n".to_owned(),
        letter if is_hidden(letter) => format!("\\u{:04x}", u32::from(letter)),
        letter => letter.to_string(),
    };
    text.chars().map(escaped).collect()
}

/// Columns as wide as their widest cell, two spaces apart; no space at the end of a line.
pub struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(head: &[&str]) -> Table {
        Table { rows: vec![head.iter().map(|cell| (*cell).to_owned()).collect()] }
    }

    pub fn row(&mut self, cells: Vec<String>) {
        assert_eq!(cells.len(), self.rows[0].len(), "a row has a cell for each column");
        self.rows.push(cells.iter().map(|cell| printable(cell)).collect());
    }

    pub fn render(&self) -> String {
        let width = |at: usize| self.rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0);
        let widths: Vec<usize> = (0..self.rows[0].len()).map(width).collect();
        let mut text = String::new();
        for row in &self.rows {
            let cells: Vec<String> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
            text.push_str(cells.join("  ").trim_end());
            text.push('\n');
        }
        text
    }
}

pub use farshore_wire::size::bytes;

/// `0.1 s`, `41 s`, `3m12s`, `2h01m`.
pub fn seconds(age: f64) -> String {
    let whole = age.max(0.0) as u64;
    match whole {
        0..=9 => format!("{age:.1} s"),
        10..=119 => format!("{whole} s"),
        120..=7199 => format!("{}m{:02}s", whole / 60, whole % 60),
        _ => format!("{}h{:02}m", whole / 3600, whole / 60 % 60),
    }
}

/// `-` for an empty cell.
pub fn or_dash(cell: &str) -> String {
    if cell.is_empty() { "-".to_owned() } else { cell.to_owned() }
}

/// A figure that may be unknown (law 28).
pub fn known<T>(figure: Option<T>, show: impl FnOnce(T) -> String) -> String {
    figure.map_or_else(|| "-".to_owned(), show)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_read_well() {
        assert_eq!([bytes(0), bytes(1023), bytes(4 << 20), bytes(12_777_728_409)], ["0 B", "1023 B", "4.0 MiB", "11.9 GiB"]);
        assert_eq!([seconds(0.12), seconds(41.7), seconds(192.0), seconds(7290.0)], ["0.1 s", "41 s", "3m12s", "2h01m"]);
        assert_eq!(known(None::<u64>, |figure| figure.to_string()), "-");
    }

    #[test]
    fn no_foreign_text_drives_the_terminal() {
        assert_eq!(json(&"a\u{1b}\u{9b}\u{7f}", false), r#""a\u001b\u009b\u007f""#);
        let mut table = Table::new(&["A"]);
        table.row(vec!["one\nfile".into()]);
        assert_eq!(table.render(), "A\none\\nfile\n");
    }

    #[test]
    fn tables_line_up() {
        let mut table = Table::new(&["A", "LONG", "Z"]);
        table.row(vec!["four".into(), "x".into(), String::new()]);
        assert_eq!(table.render(), "A     LONG  Z\nfour  x\n");
    }
}
