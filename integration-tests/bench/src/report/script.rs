//! Reads the results of a Python script, so that only this program writes the data file.

use super::{Report, Row, Unit};
use crate::error::Result;
use crate::options::Subject;
use crate::target::{Product, Target};

#[derive(serde::Deserialize)]
struct Comparison {
    cell: String,
    title: String,
    unit: Unit,
    /// The figures of aftercommit and its baseline in each round.
    pairs: Vec<[f64; 2]>,
    required: f64,
    goal: f64,
}

/// From a JSON array of comparisons, all on Kafka.
pub(crate) async fn of_script(json: &str) -> Result<Report> {
    let comparisons: Vec<Comparison> = serde_json::from_str(json)?;
    let rounds = comparisons.first().map_or(0, |it| it.pairs.len());
    let mut report = Report::begin(Subject::Cli, &Target::from_env(Product::Kafka, 0)?, rounds).await?;
    report.settings.keys = None;
    for Comparison { cell, title, unit, pairs, required, goal } in comparisons {
        report.rows.push(Row::new(&title, unit, &pairs, Some(required), Some(goal)).part(cell));
    }
    Ok(report)
}
