use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use super::{Report, Row, Verdict};
use crate::error::{Error, Result};
use crate::options::Subject;
use crate::target::Product;

const TO: &str = "<!-- end of figures -->";

/// The line that precedes this table in a page.
fn marker(subject: Subject, product: Product) -> String {
    let (subject, product) = (subject.name(), product.name());
    format!(
        "<!-- figures of {product}: written by `cargo xtask bench {subject} --write docs/benchmarks.md` -->"
    )
}

impl Verdict {
    const fn text(self) -> &'static str {
        match self {
            Self::Goal => "pass",
            Self::Below => "below goal",
            Self::Failed => "FAIL",
            Self::Shown => "",
        }
    }
}

impl Row {
    fn ratio_text(&self) -> String {
        self.ratio.map_or_else(String::new, |r| format!("{:.2} ({:.2}–{:.2})", r.median, r.least, r.most))
    }

    fn bound(&self, ratio: f64) -> String {
        format!("{} {ratio}", if self.at_most { "≤" } else { "≥" })
    }

    fn wanted(&self) -> String {
        let required = self.bar.map(|ratio| format!("required {}", self.bound(ratio)));
        let goal = self.goal.map(|ratio| format!("goal {}", self.bound(ratio)));
        [required, goal].into_iter().flatten().collect::<Vec<_>>().join(", ")
    }
}

impl Report {
    fn settings_text(&self) -> String {
        let s = &self.settings;
        let keys = s.keys.map_or_else(String::new, |keys| format!(", {keys} keys"));
        format!(
            "{}; {}{keys}; {} rounds; PostgreSQL {} with fsync = {}, synchronous_commit = {}, shared_buffers = {}; {} CPUs",
            self.date,
            self.product.name(),
            self.rounds,
            s.postgres,
            s.fsync,
            s.synchronous_commit,
            s.shared_buffers,
            s.cpus
        )
    }

    /// The report as plain text.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = self.settings_text();
        for row in &self.rows {
            let _ = write!(text, "\n\n{}\n  aftercommit {}", row.title, row.ours);
            if !row.baseline.is_empty() {
                let _ = write!(text, ", baseline {}", row.baseline);
            }
            if row.ratio.is_some() {
                let _ = write!(text, "\n  ratio {}", row.ratio_text());
            }
            if row.verdict() != Verdict::Shown {
                let _ = write!(text, "  {}  {}", row.wanted(), row.verdict().text());
            }
            if !row.note.is_empty() {
                let _ = write!(text, "\n  {}", row.note);
            }
        }
        text
    }

    fn markdown(&self) -> String {
        let mut text = format!("{}.\n\n", self.settings_text());
        text.push_str("| cell | aftercommit | baseline | ratio (min–max) | required | goal | result |\n");
        text.push_str("|---|--:|--:|---|---|---|---|\n");
        for row in &self.rows {
            let [required, goal] =
                [row.bar, row.goal].map(|ratio| ratio.map(|r| row.bound(r)).unwrap_or_default());
            let columns: [&str; 7] = [
                &row.title,
                &row.ours,
                &row.baseline,
                &row.ratio_text(),
                &required,
                &goal,
                row.verdict().text(),
            ];
            let _ = writeln!(text, "| {} |", columns.join(" | "));
        }
        text
    }

    /// Puts the table between the markers of a Markdown file.
    ///
    /// # Errors
    /// If the file cannot be read or written, or has no markers.
    pub fn write(&self, file: &Path) -> Result<()> {
        let (page, from) = (fs::read_to_string(file)?, marker(self.subject, self.product));
        let parts = page.split_once(&from).and_then(|(head, rest)| Some((head, rest.split_once(TO)?.1)));
        let (head, tail) =
            parts.ok_or_else(|| Error::new(format!("{} lacks the line {from} or {TO}", file.display())))?;
        fs::write(file, format!("{head}{from}\n{}{TO}{tail}", self.markdown()))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_a_place_for_each_product() {
        let page = include_str!("../../../../docs/benchmarks.md");
        for (subject, product) in Subject::ALL.into_iter().flat_map(|s| Product::ALL.map(|p| (s, p))) {
            let marker = marker(subject, product);
            let table = page.split_once(&marker).map(|(_, rest)| rest);
            assert!(table.is_some_and(|rest| rest.contains(TO)), "{marker}");
        }
    }
}
