//! The data file: the latest result of each cell on each broker, as CSV.
//!
//! A record has both sides' medians, and the median, minimum and maximum of the rounds' ratios. `required` and `goal` bound
//! the ratio, from below for rates and from above for times and sizes.

use serde::{Deserialize, Serialize};

use super::{Report, Row, Threshold, Unit};
use crate::error::Result;
use crate::target::Product;

/// One line of the file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) cell: String,
    pub(super) broker: Product,
    pub(super) date: String,
    pub(super) commit: Option<String>,
    pub(super) rounds: usize,
    pub(super) aftercommit: f64,
    pub(super) baseline: f64,
    pub(super) unit: Unit,
    pub(super) ratio: f64,
    pub(super) ratio_min: f64,
    pub(super) ratio_max: f64,
    pub(super) required: Option<f64>,
    pub(super) goal: Option<f64>,
    pub(super) round_trip_ms: Option<f64>,
    pub(super) title: String,
    pub(super) setup: String,
}

/// The records, sorted by cell and broker.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Data(Vec<Record>);

impl Record {
    fn new(report: &Report, row: &Row) -> Self {
        let round = |value, decimals| Threshold::NONE.round(value, decimals);
        Self {
            cell: row.name.clone(),
            broker: report.product,
            date: report.date.clone(),
            commit: report.commit.clone(),
            rounds: report.rounds,
            aftercommit: round(row.aftercommit, row.unit.decimals()),
            baseline: round(row.baseline, row.unit.decimals()),
            unit: row.unit,
            ratio: row.threshold().round(row.ratio.median, 3),
            ratio_min: round(row.ratio.min, 3),
            ratio_max: round(row.ratio.max, 3),
            required: row.required,
            goal: row.goal,
            round_trip_ms: row.round_trip_ms.map(|millis| round(millis, 2)),
            title: row.title.clone(),
            setup: row.setup.clone().unwrap_or_else(|| report.settings.to_string()),
        }
    }

    pub(super) const fn threshold(&self) -> Threshold {
        Threshold::new(self.required, self.unit)
    }

    pub(super) fn is_miss(&self) -> bool {
        self.threshold().is_missed_by(self.ratio)
    }
}

impl Data {
    pub(super) fn parse(text: &str) -> Result<Self> {
        Ok(Self(csv::Reader::from_reader(text.as_bytes()).deserialize().collect::<Result<_, _>>()?))
    }

    pub(super) fn to_csv(&self) -> Result<String> {
        let mut writer = csv::Writer::from_writer(Vec::new());
        self.0.iter().try_for_each(|record| writer.serialize(record))?;
        Ok(String::from_utf8(writer.into_inner()?)?)
    }

    /// Adds a report's rows, replacing earlier results of the same cells on that broker.
    pub(super) fn merge(&mut self, report: &Report) {
        for row in &report.rows {
            self.0.retain(|record| record.cell != row.name || record.broker != report.product);
            self.0.push(Record::new(report, row));
        }
        self.0.sort_by_key(|record| (record.cell.clone(), record.broker as usize));
    }

    pub(super) fn get(&self, cell: &str, broker: Product) -> Option<&Record> {
        self.0.iter().find(|record| record.cell == cell && record.broker == broker)
    }

    pub(super) fn records(&self) -> &[Record] {
        &self.0
    }
}

#[cfg(test)]
impl Data {
    /// From the cell, broker and rate of each result. The baseline is 1000/s and the threshold 0.8.
    pub(super) fn of(results: &[(&str, Product, f64)]) -> Self {
        let mut data = Self::default();
        for &(cell, product, rate) in results {
            let row = Row::of_rates("a title, with a comma", &[[rate, 1000.0]], Some(0.8), None).part(cell);
            data.merge(&Report {
                subject: crate::options::Subject::Inbox,
                product,
                date: "2026-01-02".to_owned(),
                commit: Some("0123e456".to_owned()),
                rounds: 1,
                settings: crate::target::Settings::default(),
                rows: vec![row],
            });
        }
        data
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_replaces_only_the_same_cell_on_the_same_broker() {
        let data = Data::of(&[
            ("set", Product::Kafka, 1.0),
            ("one", Product::Kafka, 2.0),
            ("one", Product::RabbitMq, 3.0),
            ("one", Product::Kafka, 4.0),
        ]);
        assert_eq!(Vec::from_iter(data.records().iter().map(|record| record.aftercommit)), [3.0, 4.0, 1.0]);
    }

    #[test]
    fn narrow_miss_is_still_a_miss_after_saving() {
        let data = Data::of(&[("one", Product::Kafka, 799.99)]);
        let loaded = Data::parse(&data.to_csv().unwrap()).unwrap();
        assert_eq!(loaded, data);
        assert!(loaded.records()[0].is_miss());
    }
}
