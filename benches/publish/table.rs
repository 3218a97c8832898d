//! [`Table`]: a Markdown table that a benchmark has printed.

use std::fmt;

/// The cells of a table.
#[derive(Clone)]
pub struct Table {
    header: Vec<String>,
    /// The line below the header, which aligns the columns.
    alignments: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// The tables of a text. Empty lines separate them.
    pub fn parse_all(text: &str) -> Vec<Self> {
        text.split("\n\n").filter_map(Self::parse).collect()
    }

    fn parse(text: &str) -> Option<Self> {
        let mut rows = text.lines().filter_map(|line| {
            let cells = line.strip_prefix('|')?.strip_suffix('|')?.split('|');
            Some(cells.map(|cell| cell.trim().to_owned()).collect::<Vec<_>>())
        });
        let header = rows.next()?;
        let alignment = |rule: &String| if rule.ends_with(':') { "---:" } else { "---" }.to_owned();
        Some(Self {
            header,
            alignments: rows.next()?.iter().map(alignment).collect(),
            rows: rows.collect(),
        })
    }

    /// Keeps the rows that have one of these values in a column.
    pub fn with_rows(mut self, column: &str, values: &[&str]) -> Self {
        let column = self.index_of(column);
        self.rows.retain(|row| values.contains(&&*row[column]));
        self
    }

    /// Keeps these columns.
    pub fn with_columns(self, columns: &[&str]) -> Self {
        let indexes: Vec<_> = columns.iter().map(|name| self.index_of(name)).collect();
        let select = |row: &Vec<String>| indexes.iter().map(|index| row[*index].clone()).collect();
        Self {
            header: select(&self.header),
            alignments: select(&self.alignments),
            rows: self.rows.iter().map(select).collect(),
        }
    }

    fn index_of(&self, column: &str) -> usize {
        let index = self.header.iter().position(|title| title == column);
        index.unwrap_or_else(|| panic!("no column `{column}` in\n{self}"))
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| {} |", self.header.join(" | "))?;
        writeln!(f, "|{}|", self.alignments.join("|"))?;
        for row in &self.rows {
            writeln!(f, "| {} |", row.join(" | "))?;
        }
        Ok(())
    }
}
