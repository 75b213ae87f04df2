//! The Markdown table across brokers.

use std::fmt::Write as _;

use super::Threshold;
use super::data::{Data, Record};
use crate::target::Product;

const ABSENT: &str = "–";

/// The cells that are shown once they are measured, with their labels.
const MAIN: [(&str, &str); 25] = [
    ("one", "16 lanes ÷ plain"),
    ("remote", "The same, 2 ms away"),
    ("one-mysql", "16 lanes ÷ plain, on MySQL"),
    ("batch-loop", "`max_batch(50)` ÷ hand-written batches"),
    ("set", "Batch handler ÷ plain-batch"),
    ("ordered", "Ordered `consume` ÷ plain, 2 ms away"),
    ("instances-4", "Four instances ÷ one, 2 ms away"),
    ("instances-far-4", "The same, 10 ms away"),
    ("contended", "Hot rows: `max_batch(50)` ÷ unbatched"),
    ("recovery", "After `kill -9` ÷ before"),
    ("slow-key", "Beside a slow key ÷ without"),
    ("latency", "p99 latency ÷ plain"),
    ("large", "10 million inbox records ÷ none"),
    ("large-pruning", "The same while pruning"),
    ("backlog", "Sequenced relay: 150,000 waiting ÷ 10,000"),
    ("backlog-mysql", "The same, on MySQL"),
    ("stale", "Relay: stale statistics ÷ fresh"),
    ("scheduled", "Relay: a million scheduled events ÷ none"),
    ("bare", "Relay ÷ bare publish"),
    ("console-first", "Console's slowest page, million ÷ 10,000: first response"),
    ("console-counts", "The same, until it has its first counts"),
    ("console-reload", "The same, later responses"),
    ("console-open", "Consumer: console open ÷ closed"),
    ("bodies", "Peak MiB, large messages"),
    ("partitions", "Peak MiB, 100 partitions"),
];

/// Labels of cells that are shown only if they have a miss. Without one, the title is used.
const OTHER: [(&str, &str); 7] = [
    ("backlog-many", "Relay backlog, 5,000 aggregates"),
    ("backlog-one", "Relay backlog, one aggregate"),
    ("backlog-serial", "Relay backlog, consecutive aggregates"),
    ("fifo", "FIFO topic ÷ NORMAL"),
    ("handlers", "Lease mode ÷ ideal"),
    ("healthy", "Failure storage: database ÷ broker"),
    ("search-value", "Dead-letter search time: million ÷ thousand"),
];

/// The cells whose baseline is a fixed limit. They show the figure itself instead of the ratio.
const ABSOLUTE: [&str; 2] = ["bodies", "partitions"];

pub(super) fn render(data: &Data) -> String {
    let mut cells = MAIN.to_vec();
    cells.retain(|(cell, _)| data.records().iter().any(|record| record.cell == *cell));
    for record in data.records().iter().filter(|record| record.is_miss()) {
        if cells.iter().all(|(cell, _)| *cell != record.cell) {
            let labelled = OTHER.into_iter().find(|(cell, _)| *cell == record.cell);
            cells.push(labelled.unwrap_or((&record.cell, &record.title)));
        }
    }
    let brokers = Product::ALL.map(Product::title).join(" | ");
    let mut text = format!("| Comparison | Required | {brokers} |\n|---|---|--:|--:|--:|--:|\n");
    for (cell, label) in cells {
        let records = Product::ALL.map(|broker| data.get(cell, broker));
        let figures = records.map(|record| record.map_or_else(|| ABSENT.to_owned(), figure));
        let _ = writeln!(text, "| {label} | {} | {} |", required(&records), figures.join(" | "));
    }
    text
}

/// The value to show, its threshold and its number of decimals.
fn shown(record: &Record) -> (f64, Threshold, u8) {
    if ABSOLUTE.contains(&record.cell.as_str()) {
        let limit = record.required.map(|ratio| ratio * record.baseline);
        (record.aftercommit, Threshold::new(limit, record.unit), 0)
    } else {
        (record.ratio, record.threshold(), 2)
    }
}

fn figure(record: &Record) -> String {
    let (value, threshold, decimals) = shown(record);
    let text = format!("{:.*}", usize::from(decimals), threshold.round(value, decimals));
    if record.is_miss() { format!("**{text}**✗") } else { text }
}

/// One threshold, or one for each broker if they differ.
fn required(records: &[Option<&Record>; 4]) -> String {
    let text = |record: Option<&Record>| {
        record.and_then(|record| shown(record).1.text()).unwrap_or_else(|| ABSENT.to_owned())
    };
    let mut distinct: Vec<_> = records.iter().flatten().map(|record| text(Some(record))).collect();
    distinct.dedup();
    match distinct.as_slice() {
        [] => ABSENT.to_owned(),
        [common] => common.clone(),
        _ => records.map(text).join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_misses_and_absent_figures() {
        let table = render(&Data::of(&[("one", Product::Kafka, 799.0), ("one", Product::Pulsar, 800.0)]));
        assert!(table.contains("| 16 lanes ÷ plain | ≥0.8 | – | **0.79**✗ | 0.80 | – |"), "{table}");
    }

    #[test]
    fn shows_another_cell_only_if_it_has_a_miss() {
        let rows = |rate| {
            let data = Data::of(&[("replay", Product::Kafka, rate), ("replay", Product::Pulsar, rate)]);
            render(&data).matches("a title").count()
        };
        assert_eq!([rows(900.0), rows(700.0)], [0, 1]);
    }
}
