//! The config files that `init` writes.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::columns::{self, COLUMNS};
use super::random::Argument;
use super::{Case, Trial, all_columns, consume, consume_all};
use crate::job::Job;

/// A plain event's sample has values or nulls, and a mirror has `types` or not. Only with nulls or without `types` may a value be refused.
pub(super) fn run(trial: &mut Trial) {
    let (definitions, names) = all_columns();
    for (is_debezium, may_fail) in [(false, false), (false, true), (true, false), (true, true)] {
        let job = trial.job(&definitions);
        let event = |row: Value| match is_debezium {
            true => json!({ "op": "c", "after": row, "source": { "connector": "mysql" } }),
            false => row,
        };
        let row = |id: usize| {
            Value::from_iter(names.iter().map(|it| (it.as_str(), Value::Null)).chain([("id", json!(id))]))
        };
        let (mut sample, mut cases) = (row(0), Vec::new());
        for (name, column) in names.iter().zip(COLUMNS) {
            for _ in 0..3 {
                let (id, Argument { json, sql }) =
                    (cases.len(), columns::value(column, is_debezium, &mut trial.random));
                let mut row = row(id);
                row[name] = json;
                if !may_fail {
                    sample[name] = row[name].clone();
                }
                let literal = format!("INSERT INTO literal (id, {name}) VALUES ({id}, {sql})");
                cases.push(Case { body: event(row), literal, may_fail });
            }
        }
        job.home.write("sample.json", event(sample).to_string());
        let written =
            job.home.run(&["init", "--sample", "sample.json", "--table", "bound", "--database", &trial.url]);
        let written = written.expect(0).out;
        if is_debezium {
            let types = if may_fail { String::new() } else { types(&names) };
            job.configure_for(&trial.url, &(types + &written[written.find("\nmirror =").unwrap()..]));
        } else {
            trial.configure(&job, &format!("max_batch = 100{}", &written[written.find("\n[on.").unwrap()..]));
        }
        trial.compare(&job, &cases, &names, if is_debezium { mirror } else { consume_all });
        job.rows("DROP TABLE bound, literal; DELETE FROM inbox_messages; DELETE FROM inbox_failures");
    }
}

/// For the columns whose base64 can look like hex or digits.
fn types(names: &[String]) -> String {
    let entry = |(name, column): (&String, &str)| match column {
        "decimal(20)" => format!("types.{name} = 'connect_decimal(0)'\n"),
        "binary(4)" | "varbinary(30)" | "blob" => format!("types.{name} = 'base64'\n"),
        _ => String::new(),
    };
    names.iter().zip(COLUMNS).map(entry).collect()
}

/// A refused value pauses a mirror, so `--try` finds those, and only the others are sent.
fn mirror(job: &Job, lines: Vec<String>) -> BTreeMap<usize, String> {
    let tried = job.try_samples(&lines.join("\n"));
    assert!(tried.out.contains("rolled back"), "{}", tried.all());
    let results = tried.out.split("sample.json:").skip(1).enumerate();
    let causes = BTreeMap::from_iter(
        results.filter_map(|(id, text)| Some((id, text.split_once("  would pause")?.1.to_owned()))),
    );
    consume(
        job,
        lines
            .into_iter()
            .enumerate()
            .filter(|(id, _)| !causes.contains_key(id))
            .map(|(_, line)| line)
            .collect(),
    );
    causes
}
