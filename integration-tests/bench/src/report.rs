//! The results, as text and JSON, and as a data file with its table and chart.

mod chart;
mod commit;
mod data;
mod page;
mod script;
mod show;
mod table;
mod threshold;

use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::options::{Cell, Subject};
use crate::target::{Product, Settings, Target};
pub(crate) use page::regenerate;
pub(crate) use script::of_script;
use threshold::Threshold;

/// A median with the smallest and the largest value.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Figure {
    /// The median.
    pub(crate) median: f64,
    /// The minimum.
    #[serde(rename = "least")]
    pub(crate) min: f64,
    /// The maximum.
    #[serde(rename = "most")]
    pub(crate) max: f64,
}

/// How a row compares with its threshold and goal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verdict {
    /// It meets both.
    Goal,
    /// It meets the threshold, if any, but not the goal.
    Below,
    /// It misses the threshold.
    Failed,
    /// It has neither.
    Shown,
}

/// What a row's figures measure. Rates should be high, and the others low.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Unit {
    /// Messages or events per second.
    #[serde(rename = "1/s")]
    PerSecond,
    /// CPU time per message.
    #[serde(rename = "µs")]
    Microseconds,
    /// A short duration.
    #[serde(rename = "ms")]
    Milliseconds,
    /// A long duration.
    #[serde(rename = "s")]
    Seconds,
    /// Memory.
    #[serde(rename = "MiB")]
    Mebibytes,
}

/// The result of one comparison.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    /// The cell's name, with a suffix if the cell has several rows. It identifies the row in the data file.
    pub(crate) name: String,
    /// What was compared.
    pub(crate) title: String,
    /// aftercommit's median.
    #[serde(rename = "ours")]
    pub(crate) aftercommit: f64,
    /// The baseline's median.
    pub(crate) baseline: f64,
    /// The unit of both.
    pub(crate) unit: Unit,
    /// aftercommit ÷ baseline, across the rounds.
    pub(crate) ratio: Figure,
    /// The threshold, which the median ratio must meet.
    #[serde(rename = "bar")]
    pub(crate) required: Option<f64>,
    /// The goal, which is only reported.
    pub(crate) goal: Option<f64>,
    /// The median round trip to the database, if it was delayed.
    pub(crate) round_trip_ms: Option<f64>,
    /// The database and its settings, if they are not those of the report.
    pub(crate) setup: Option<String>,
    /// Further observations.
    pub(crate) note: String,
}

/// The results for one broker.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    /// The benchmark.
    pub(crate) subject: Subject,
    /// The broker.
    pub(crate) product: Product,
    /// The day, UTC.
    pub(crate) date: String,
    /// The last commit that changed the code; `None` outside a repository.
    pub(crate) commit: Option<String>,
    /// Rounds of each comparison.
    pub(crate) rounds: usize,
    /// The database's settings.
    pub(crate) settings: Settings,
    /// The table.
    pub(crate) rows: Vec<Row>,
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
        Self { median, min: at(0), max: at(values.len().saturating_sub(1)) }
    }
}

impl Unit {
    const fn decimals(self) -> u8 {
        match self {
            Self::PerSecond => 0,
            Self::Microseconds | Self::Seconds | Self::Mebibytes => 1,
            Self::Milliseconds => 2,
        }
    }

    pub(crate) fn format(self, value: f64) -> String {
        let suffix = match self {
            Self::PerSecond => "/s",
            Self::Microseconds => " µs",
            Self::Milliseconds => " ms",
            Self::Seconds => " s",
            Self::Mebibytes => " MiB",
        };
        format!("{value:.*}{suffix}", usize::from(self.decimals()))
    }
}

impl Row {
    /// From the figures of aftercommit and the baseline in each round.
    pub(crate) fn new(
        title: &str,
        unit: Unit,
        pairs: &[[f64; 2]],
        required: Option<f64>,
        goal: Option<f64>,
    ) -> Self {
        let median = |side: usize| Figure::of(pairs.iter().map(|pair| pair[side])).median;
        Self {
            name: String::new(),
            title: title.to_owned(),
            aftercommit: median(0),
            baseline: median(1),
            unit,
            ratio: Figure::of(pairs.iter().map(|[aftercommit, baseline]| aftercommit / baseline)),
            required,
            goal,
            round_trip_ms: None,
            setup: None,
            note: String::new(),
        }
    }

    pub(crate) fn of_rates(
        title: &str,
        rates: &[[f64; 2]],
        required: Option<f64>,
        goal: Option<f64>,
    ) -> Self {
        Self::new(title, Unit::PerSecond, rates, required, goal)
    }

    /// Distinguishes this row from the others of its cell.
    pub(crate) fn part(self, suffix: impl std::fmt::Display) -> Self {
        Self { name: suffix.to_string(), ..self }
    }

    /// Prefixes the name with the cell's.
    pub(crate) fn in_cell(self, cell: Cell) -> Self {
        let separator = if self.name.is_empty() { "" } else { "-" };
        Self { name: format!("{}{separator}{}", cell.name(), self.name), ..self }
    }

    /// Records the target's round trip.
    pub(crate) fn measured_on(self, target: &Target) -> Self {
        Self { round_trip_ms: target.round_trip_ms, ..self }
    }

    const fn threshold(&self) -> Threshold {
        Threshold::new(self.required, self.unit)
    }

    /// How the row compares with its threshold and goal.
    #[must_use]
    pub(crate) fn verdict(&self) -> Verdict {
        let misses = |limit| Threshold::new(limit, self.unit).is_missed_by(self.ratio.median);
        match (self.required, self.goal) {
            (required, _) if misses(required) => Verdict::Failed,
            (_, goal) if misses(goal) => Verdict::Below,
            (None, None) => Verdict::Shown,
            _ => Verdict::Goal,
        }
    }
}

impl Report {
    /// A report without rows. Fails unless the database's commits are durable.
    pub(crate) async fn begin(subject: Subject, target: &Target, rounds: usize) -> Result<Self> {
        let (date, settings) = (time::OffsetDateTime::now_utc().date().to_string(), target.settings().await?);
        Ok(Self {
            subject,
            product: target.product,
            date,
            commit: commit::current(),
            rounds,
            settings,
            rows: Vec::new(),
        })
    }

    /// Whether no row misses its threshold.
    #[must_use]
    pub(crate) fn passed(&self) -> bool {
        self.rows.iter().all(|row| row.verdict() != Verdict::Failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(ratio: f64, at_most: bool) -> Row {
        if at_most {
            Row::new("t", Unit::Seconds, &[[ratio, 1.0]], None, Some(1.1))
        } else {
            Row::of_rates("t", &[[ratio, 1.0]], Some(0.9), Some(0.95))
        }
    }

    #[test]
    fn figure_has_the_median_minimum_and_maximum() {
        assert!((Figure::of([3.0, 1.0, 2.0]).median - 2.0).abs() < 1e-9);
        let four = Figure::of([4.0, 1.0, 2.0, 3.0]);
        assert!((four.median - 2.5).abs() < 1e-9 && four.min < 1.1 && four.max > 3.9);
    }

    #[test]
    fn verdict_distinguishes_threshold_from_goal() {
        let verdicts = [0.89, 0.9, 0.95].map(|ratio| row(ratio, false).verdict());
        assert_eq!(verdicts, [Verdict::Failed, Verdict::Below, Verdict::Goal]);
        assert_eq!(row(1.2, true).verdict(), Verdict::Below);
        assert_eq!(row(1.0, true).verdict(), Verdict::Goal);
    }
}
