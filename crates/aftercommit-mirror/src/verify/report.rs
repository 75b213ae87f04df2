//! The result of one comparison, as text and as JSON.

use aftercommit::core::driver::dead_letter::readable;
use aftercommit::core::driver::inert;
use aftercommit_diagnostics::command::{CommandError, MAX_CELL};
use serde_json::{Value, json};

use super::{COPY, ORIGINAL};
use crate::inspect::setup::signal_table;
use crate::pair::Pair;

#[derive(Debug)]
pub(super) enum Difference {
    Missing,
    Surplus,
    Columns(Vec<String>),
}

/// Each column of a key, with its value.
type NamedKey = Vec<(String, String)>;

/// The result of a comparison.
#[derive(Debug, Default)]
pub struct Outcome {
    pub(super) source: String,
    original: String,
    database: String,
    signal_table: String,
    pub(super) copy: String,
    /// A copy of several tables has rows that this original lacks.
    pub(super) finds_surplus: bool,
    pub(super) rows: [u64; 2],
    missing: u64,
    surplus: u64,
    different: u64,
    /// The rows that never stayed unchanged for long enough to be compared.
    pub(super) changing: u64,
    pub(super) missing_columns: Vec<String>,
    pub(super) uncompared_columns: Vec<String>,
    listed: Vec<(NamedKey, Difference)>,
    limit: usize,
    /// The mirror's other findings in the status.
    pub(super) causes: Vec<String>,
    /// Why the result could not be recorded in the status.
    pub status_error: Option<CommandError>,
}

impl Outcome {
    pub(super) fn new(pair: &Pair<'_>, limit: usize) -> Self {
        Self {
            source: pair.subscription.source.clone(),
            original: pair.original_name(),
            database: pair.original.database.clone(),
            signal_table: signal_table(pair),
            copy: pair.mirror.table.clone(),
            finds_surplus: !pair.mirror.merges,
            limit,
            ..Self::default()
        }
    }

    pub(super) fn add(&mut self, key: NamedKey, difference: Difference) {
        let count = match difference {
            Difference::Missing => &mut self.missing,
            Difference::Surplus => &mut self.surplus,
            Difference::Columns(_) => &mut self.different,
        };
        *count += 1;
        if *count <= self.limit as u64 {
            self.listed.push((key, difference));
        }
    }

    /// Whether no difference was found.
    #[must_use]
    pub const fn is_equal(&self) -> bool {
        self.missing + self.surplus + self.different == 0 && self.missing_columns.is_empty()
    }

    /// How the summary of a difference starts.
    pub(super) fn subject(&self) -> String {
        format!("{} differs from {} in {}: ", self.copy, self.original, self.database)
    }

    pub(super) fn summary(&self) -> String {
        let Self { copy, original, missing, surplus, different, .. } = self;
        if self.is_equal() {
            let relation = if self.finds_surplus { "equals" } else { "has every row of" };
            return format!("{copy} {relation} {original}; rows compared: {}", self.rows[ORIGINAL]);
        }
        let columns =
            String::from_iter(self.missing_columns.iter().map(|name| format!(", no column for {name}")));
        format!(
            "{}{missing} missing, {surplus} surplus and {different} different rows{columns}",
            self.subject()
        )
    }

    fn repairs(&self) -> Vec<String> {
        if self.is_equal() {
            return Vec::new();
        }
        let mut steps = Vec::from_iter(
            self.causes.iter().map(|cause| format!("first see `aftercommit status`: {cause}")),
        );
        steps.push("run `aftercommit mirror check` with --connector, and fix what it names".to_owned());
        if !self.missing_columns.is_empty() {
            steps.push(
                "add the missing columns to the copy, or set `exclude` or `rename` in the config file"
                    .to_owned(),
            );
        }
        if self.missing + self.different > 0 || !self.missing_columns.is_empty() {
            let tables = json!({ "data-collections": [self.original] }).to_string().replace('\'', "''");
            steps.push(format!(
                "have the connector send the rows again; with the printed configuration, run this beside the original: \
                 INSERT INTO {} VALUES (concat(now()), 'execute-snapshot', '{tables}');",
                self.signal_table
            ));
        }
        if self.surplus > 0 {
            steps.push("delete the surplus rows from the copy, because a snapshot removes none".to_owned());
        }
        steps.push(
            "run `aftercommit mirror verify` again, which clears the status once the tables are equal"
                .to_owned(),
        );
        steps
    }

    /// The report for a terminal.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut lines = vec![inert(self.summary()).to_string()];
        for (key, difference) in &self.listed {
            let parts = key.iter().map(|(name, value)| format!("{name} = {}", readable(value, MAX_CELL)));
            let key = Vec::from_iter(parts).join(", ");
            lines.push(match difference {
                Difference::Missing => format!("  missing: {key}"),
                Difference::Surplus => format!("  surplus: {key}"),
                Difference::Columns(names) => format!("  different: {key}, in {}", names.join(", ")),
            });
        }
        let unlisted = self.missing + self.surplus + self.different - self.listed.len() as u64;
        if unlisted > 0 {
            lines.push(format!("  and {unlisted} more, which a higher --limit lists"));
        }
        if self.changing > 0 {
            lines.push(format!(
                "  rows with a value that kept changing in both tables, and so was not compared: {}",
                self.changing
            ));
        }
        lines.extend(self.repairs().iter().map(|step| format!("repair: {}", inert(step))));
        lines.join("\n")
    }

    /// The report for `--json`.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let differences = self.listed.iter().map(|(key, difference)| {
            let key = Value::from_iter(key.iter().cloned());
            match difference {
                Difference::Missing => json!({ "kind": "missing", "key": key }),
                Difference::Surplus => json!({ "kind": "surplus", "key": key }),
                Difference::Columns(names) => json!({ "kind": "different", "key": key, "columns": names }),
            }
        });
        json!({
            "source": self.source, "original": self.original, "copy": self.copy, "equal": self.is_equal(),
            "originalRows": self.rows[ORIGINAL], "copyRows": self.rows[COPY],
            "missing": self.missing, "surplus": self.finds_surplus.then_some(self.surplus), "different": self.different,
            "changing": self.changing, "missingColumns": self.missing_columns, "uncomparedColumns": self.uncompared_columns,
            "differences": Vec::from_iter(differences), "repair": self.repairs(),
        })
    }
}
