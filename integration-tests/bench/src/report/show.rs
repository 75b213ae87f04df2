//! The report as text for the terminal.

use std::fmt::Write as _;

use super::{Report, Row, Threshold, Verdict};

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
        let median = self.threshold().round(self.ratio.median, 2);
        format!("{median:.2} ({:.2}–{:.2})", self.ratio.min, self.ratio.max)
    }

    fn wanted(&self) -> String {
        let bound = |name, limit| Some(format!("{name} {}", Threshold::new(limit, self.unit).text()?));
        [bound("required", self.required), bound("goal", self.goal)]
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join(", ")
    }
}

impl Report {
    /// The report as plain text.
    #[must_use]
    pub(crate) fn text(&self) -> String {
        let mut text =
            format!("{}; {}; {} rounds; {}", self.date, self.product.name(), self.rounds, self.settings);
        for row in &self.rows {
            let [aftercommit, baseline] = [row.aftercommit, row.baseline].map(|value| row.unit.format(value));
            let _ = write!(
                text,
                "\n\n{}: {}\n  aftercommit {aftercommit}, baseline {baseline}",
                row.name, row.title
            );
            let _ = write!(text, "\n  ratio {}", row.ratio_text());
            if row.verdict() != Verdict::Shown {
                let _ = write!(text, "  {}  {}", row.wanted(), row.verdict().text());
            }
            if let Some(millis) = row.round_trip_ms {
                let _ = write!(text, "\n  round trip to the database: {millis:.2} ms");
            }
            if let Some(setup) = &row.setup {
                let _ = write!(text, "\n  {setup}");
            }
            if !row.note.is_empty() {
                let _ = write!(text, "\n  {}", row.note);
            }
        }
        text
    }
}
