//! The results, as text, JSON and Markdown.

mod show;

use serde::Serialize;

use crate::options::Subject;
use crate::target::{Product, Settings};

/// A median with the smallest and the largest value.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Figure {
    /// The median.
    pub median: f64,
    /// The minimum.
    pub least: f64,
    /// The maximum.
    pub most: f64,
}

/// How a row compares with its threshold and goal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// It meets both.
    Goal,
    /// It meets the threshold, if any, but not the goal.
    Below,
    /// It misses the threshold.
    Failed,
    /// It has neither.
    Shown,
}

/// One line of the table.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// What was compared.
    pub title: String,
    /// aftercommit's figure, with its unit.
    pub ours: String,
    /// The baseline's figure.
    pub baseline: String,
    /// aftercommit ÷ baseline, across the rounds.
    pub ratio: Option<Figure>,
    /// The threshold, which the median ratio must meet.
    pub bar: Option<f64>,
    /// The goal, which is only reported.
    pub goal: Option<f64>,
    /// Smaller is better.
    pub at_most: bool,
    /// Further observations.
    pub note: String,
}

/// The results for one broker.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The benchmark.
    pub subject: Subject,
    /// The broker.
    pub product: Product,
    /// The day, UTC.
    pub date: String,
    /// Rounds of each comparison.
    pub rounds: usize,
    /// The database's settings.
    pub settings: Settings,
    /// The table.
    pub rows: Vec<Row>,
}

impl Figure {
    /// Requires at least one value.
    pub(crate) fn of(values: impl IntoIterator<Item = f64>) -> Self {
        let mut values: Vec<f64> = values.into_iter().collect();
        values.sort_by(f64::total_cmp);
        let at = |index: usize| values.get(index).copied().unwrap_or(f64::NAN);
        let half = values.len() / 2;
        let median = if values.len().is_multiple_of(2) {
            f64::midpoint(at(half.saturating_sub(1)), at(half))
        } else {
            at(half)
        };
        Self { median, least: at(0), most: at(values.len().saturating_sub(1)) }
    }
}

impl Row {
    /// From the rates of aftercommit and the baseline in each round.
    pub(crate) fn of_rates(
        title: &str,
        rates: &[[f64; 2]],
        required: Option<f64>,
        goal: Option<f64>,
    ) -> Self {
        let rate = |side: usize| format!("{:.0}/s", Figure::of(rates.iter().map(|pair| pair[side])).median);
        Self {
            title: title.to_owned(),
            ours: rate(0),
            baseline: rate(1),
            ratio: Some(Figure::of(rates.iter().map(|[ours, baseline]| ours / baseline))),
            bar: required,
            goal,
            at_most: false,
            note: String::new(),
        }
    }

    /// How the row compares with its threshold and goal.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let Some(ratio) = self.ratio else { return Verdict::Shown };
        let reaches =
            |wanted: f64| if self.at_most { ratio.median <= wanted } else { ratio.median >= wanted };
        match (self.bar, self.goal) {
            (Some(bar), _) if !reaches(bar) => Verdict::Failed,
            (_, Some(goal)) if !reaches(goal) => Verdict::Below,
            (None, None) => Verdict::Shown,
            _ => Verdict::Goal,
        }
    }
}

impl Report {
    /// Whether no row misses its threshold.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.rows.iter().all(|row| row.verdict() != Verdict::Failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(ratio: f64, at_most: bool) -> Row {
        let (ours, baseline, note) = (String::new(), String::new(), String::new());
        let (bar, goal) = if at_most { (None, Some(1.1)) } else { (Some(0.9), Some(0.95)) };
        Row { title: "t".into(), ours, baseline, ratio: Some(Figure::of([ratio])), bar, goal, at_most, note }
    }

    #[test]
    fn a_median_is_the_middle() {
        assert!((Figure::of([3.0, 1.0, 2.0]).median - 2.0).abs() < 1e-9);
        let four = Figure::of([4.0, 1.0, 2.0, 3.0]);
        assert!((four.median - 2.5).abs() < 1e-9 && four.least < 1.1 && four.most > 3.9);
    }

    #[test]
    fn bars_and_goals_are_told_apart() {
        let verdicts = [0.89, 0.9, 0.95].map(|ratio| row(ratio, false).verdict());
        assert_eq!(verdicts, [Verdict::Failed, Verdict::Below, Verdict::Goal]);
        assert_eq!(row(1.2, true).verdict(), Verdict::Below);
        assert_eq!(row(1.0, true).verdict(), Verdict::Goal);
    }
}
