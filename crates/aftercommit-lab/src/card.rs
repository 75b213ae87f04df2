//! The evidence card: the versions, time and results of a run.

mod text;

use serde::Serialize;

use crate::Assertion;
use crate::program::Component;

/// The evidence card of one experiment run.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Card {
    /// The experiment's name.
    pub experiment: &'static str,
    /// The broker's name, such as `rabbitmq`.
    pub product: String,
    /// The database's name, such as `postgres`.
    pub database: &'static str,
    /// The counter-experiment, if any.
    pub counter: Option<&'static str>,
    /// Versions and digests.
    pub components: Components,
    /// When the run ended (RFC 3339, UTC).
    pub captured_at: String,
    /// The duration in milliseconds.
    pub duration_ms: u64,
    /// The exit codes of its processes.
    pub exit_codes: ExitCodes,
    /// The measured and expected values.
    pub assertions: Vec<Assertion>,
}

/// Versions and digests of the software in a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Components {
    /// This program.
    pub program: Component,
    /// The client library of the broker.
    pub broker_client: Component,
    /// The broker.
    pub broker: Component,
    /// The client library of the database.
    pub database_client: Component,
    /// The database.
    pub database: Component,
}

/// The exit codes of a run's processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct ExitCodes {
    /// The producer.
    pub producer: i32,
    /// The process that crashed or was frozen, the last one if there were several.
    pub crashed: i32,
    /// The consumer that drained the queue, the last one if there were several.
    pub drained: i32,
}

/// The overall result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All assertions passed.
    Held,
    /// An assertion failed.
    Broken,
    /// An assertion failed in a counter-experiment, as intended.
    FailedAsItMust,
    /// All assertions passed in a counter-experiment, so the experiment cannot detect the defect.
    Blind,
}

impl Card {
    /// Returns the overall result.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        match (self.failed().next().is_some(), self.counter.is_some()) {
            (false, false) => Verdict::Held,
            (true, false) => Verdict::Broken,
            (true, true) => Verdict::FailedAsItMust,
            (false, true) => Verdict::Blind,
        }
    }

    /// Returns the names of the failed assertions.
    pub fn failed(&self) -> impl Iterator<Item = &'static str> {
        self.assertions.iter().filter(|assertion| !assertion.holds()).map(|assertion| assertion.name)
    }

    /// Returns the card as a JSON object.
    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        let figures: serde_json::Map<_, _> = self
            .assertions
            .iter()
            .map(|assertion| (assertion.name.to_owned(), assertion.actual.into()))
            .collect();
        serde_json::json!({
            "experiment": self.experiment,
            "product": self.product,
            "database": self.database,
            "counter": self.counter,
            "verdict": self.verdict_text(),
            "passed": self.verdict() == Verdict::Held,
            "failed": self.failed().collect::<Vec<_>>(),
            "figures": figures,
            "assertions": self.assertions,
            "exitCodes": self.exit_codes,
            "components": self.components,
            "capturedAt": self.captured_at,
            "durationMs": self.duration_ms,
        })
    }

    fn verdict_text(&self) -> String {
        let failed = self.failed().collect::<Vec<_>>().join(", ");
        match self.verdict() {
            Verdict::Held => "all assertions passed".to_owned(),
            Verdict::Broken => format!("failed assertions: {failed}"),
            Verdict::FailedAsItMust => {
                format!("failed, which is the point of this counter-experiment; failed assertions: {failed}")
            }
            Verdict::Blind => {
                "all assertions passed, but this counter-experiment must fail; the experiment proves nothing"
                    .to_owned()
            }
        }
    }
}
