//! The Markdown tables: one across brokers, and one for PostgreSQL as the broker.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::data::{Data, Record};
use crate::target::Product;

const ABSENT: &str = "–";

/// The comparisons that help a reader choose, with their labels. All others are regression checks.
const SHOWN: [(&str, &str); 26] = [
    ("mirror", "Mirror ÷ Debezium's JDBC sink"),
    ("mirror-cpu", "The same: own CPU time"),
    ("mirror-memory", "The same: peak memory"),
    ("one", "16 lanes ÷ plain"),
    ("remote", "The same, 2 ms away"),
    ("one-mysql", "16 lanes ÷ plain, on MySQL"),
    ("latency", "p99 latency ÷ plain"),
    ("service", "`Service` ÷ a bare `Consumer`"),
    ("batch-loop", "`max_batch(50)` ÷ hand-written batches"),
    ("set", "Batch handler ÷ plain-batch"),
    ("ordered", "Ordered `consume` ÷ plain, 2 ms away"),
    ("ordered-mysql", "The same, on MySQL"),
    ("mirror-mysql", "Mirror on MySQL ÷ plain, 2 ms away"),
    ("instances-far-4", "Four unordered instances ÷ one, 10 ms away"),
    ("handlers", "Lease mode with a write at completion ÷ ideal"),
    ("handlers-no-write", "Lease mode without a write ÷ ideal"),
    ("post", "Verified HTTP delivery, 16 calls at once ÷ plain-post"),
    ("post-cpu", "The same: own CPU time"),
    ("post-batch", "Verified HTTP delivery in batches of 100 ÷ plain-post's batches"),
    ("bare", "Relay ÷ bare publish"),
    ("router", "Relay ÷ Debezium's outbox router"),
    ("router-cpu", "The same: own CPU time"),
    ("router-memory", "The same: peak memory"),
    ("router-latency", "The same at 40 events a second: median latency"),
    ("router-p99", "The same: p99 latency"),
    ("chain", "Three handlers in a chain: median latency ÷ direct publishing"),
];

/// The same for PostgreSQL as the broker, whose baselines differ.
const SHOWN_FOR_POSTGRES: [(&str, &str); 6] = [
    ("pgqueue-one", "One message per transaction ÷ pgmq"),
    ("pgqueue-ordered", "The same in the order of 1,000 keys ÷ pgmq's grouped read"),
    ("pgqueue-set", "Batch handler ÷ pgmq's best setting"),
    ("pgqueue-latency", "Median latency at 40 messages a second ÷ pgmq"),
    ("pgqueue-backlog", "A million waiting messages ÷ ten thousand"),
    ("pgqueue-held", "Beside an open snapshot ÷ without one"),
];

/// The checks whose time for a million dead letters is stated.
const TIMES: [(&str, &str); 3] = [
    ("search-value", "a substring search takes"),
    ("console-first-longest", "the console responds within"),
    ("console-counts-longest", "its counts take up to"),
];

pub(super) fn render(data: &Data) -> String {
    let brokers = Product::ALL.map(Product::title).join(" | ");
    let mut text = format!("| Comparison | Required | {brokers} |\n|---|---|--:|--:|--:|--:|\n");
    for (cell, label) in SHOWN {
        let records = Product::ALL.map(|broker| data.get(cell, broker));
        if records.iter().any(Option::is_some) {
            let figures = records.map(|record| record.map_or_else(|| ABSENT.to_owned(), figure));
            let _ = writeln!(text, "| {label} | {} | {} |", required(&records), figures.join(" | "));
        }
    }
    text + &postgres_table(data) + "\n" + &notes(data)
}

/// Empty if there are no such records.
fn postgres_table(data: &Data) -> String {
    let mut rows = String::new();
    for (cell, label) in SHOWN_FOR_POSTGRES {
        if let Some(record) = data.get(cell, Product::Postgres) {
            let required = record.threshold().text().unwrap_or_else(|| ABSENT.to_owned());
            let _ = writeln!(rows, "| {label} | {required} | {} |", figure(record));
        }
    }
    if rows.is_empty() {
        return rows;
    }
    format!("\n| PostgreSQL as the broker | Required | Ratio |\n|---|---|--:|\n{rows}")
}

/// The table's commits, and what a reader should know of the other records.
fn notes(data: &Data) -> String {
    let is_shown =
        |record: &&Record| SHOWN.iter().chain(&SHOWN_FOR_POSTGRES).any(|(cell, _)| *cell == record.cell);
    let (shown, checks): (Vec<_>, Vec<_>) = data.records().iter().partition(is_shown);
    let commits = BTreeSet::from_iter(shown.iter().map(|it| it.commit.as_deref().unwrap_or("not recorded")));
    let misses =
        BTreeSet::from_iter(checks.iter().filter(|it| it.is_miss()).map(|it| format!("`{}`", it.cell)));
    let times = TIMES.iter().filter_map(|(cell, label)| {
        checks.iter().find(|it| it.cell == *cell).map(|it| format!("{label} {:.0} ms", it.aftercommit))
    });
    let notes = [
        ("Commit of these figures:", Vec::from_iter(commits).join(", ")),
        ("Regression checks in the data file that miss their threshold:", Vec::from_iter(misses).join(", ")),
        ("With a million dead letters,", Vec::from_iter(times).join("; ")),
    ];
    String::from_iter(
        notes.iter().filter(|(_, list)| !list.is_empty()).map(|(start, list)| format!("- {start} {list}.\n")),
    )
}

fn figure(record: &Record) -> String {
    let text = format!("{:.2}", record.threshold().round(record.ratio, 2));
    if record.is_miss() { format!("**{text}**✗") } else { text }
}

/// One threshold, or one for each broker if they differ.
fn required(records: &[Option<&Record>; 4]) -> String {
    let text = |record: Option<&Record>| {
        record.and_then(|record| record.threshold().text()).unwrap_or_else(|| ABSENT.to_owned())
    };
    let mut distinct: Vec<_> = records.iter().flatten().map(|record| text(Some(record))).collect();
    distinct.dedup();
    match distinct.as_slice() {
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
        assert!(table.ends_with("|\n\n- Commit of these figures: 0123e456.\n"), "{table}");
    }

    #[test]
    fn postgres_has_its_own_table() {
        let table = render(&Data::of(&[("pgqueue-one", Product::Postgres, 799.0)]));
        assert!(table.contains("| One message per transaction ÷ pgmq | ≥0.8 | **0.79**✗ |\n"), "{table}");
        assert!(!table.contains("Regression checks"), "{table}");
    }

    #[test]
    fn names_a_regression_check_only_if_it_has_a_miss() {
        let rows = |rate| {
            let data = Data::of(&[("replay", Product::Kafka, rate), ("replay", Product::Pulsar, rate)]);
            render(&data).matches("`replay`").count()
        };
        assert_eq!([rows(900.0), rows(700.0)], [0, 1]);
    }
}
