//! The settings, setup and report that all experiments share.

use std::time::Instant;

use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::database_kind;

use crate::broker;
use crate::card::{Card, Components, ExitCodes};
use crate::harness::{Harness, HarnessConfig};
use crate::program::Component;
use crate::role::{now, snapshot};
use crate::tally::Tally;
use crate::{Assertion, Counter, LogLine, Program, Watch, broker_of};

/// The settings of an experiment.
#[derive(Clone)]
pub struct Experiment {
    /// The executable to start as producer and consumers.
    pub program: Program,
    /// URL of the broker.
    pub broker: String,
    /// URL of the database, or `sqlite:` for a temporary file.
    pub database: String,
    /// A deliberately defective consumer or producer to run instead of the real one.
    pub counter: Option<Counter>,
}

impl std::fmt::Debug for Experiment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Omits the URLs, which may contain passwords.
        f.debug_struct("Experiment").field("counter", &self.counter).finish_non_exhaustive()
    }
}

/// The output of an experiment run.
#[derive(Clone, Debug)]
pub struct Report {
    /// All log lines, in order.
    pub lines: Vec<LogLine>,
    /// The evidence card.
    pub card: Card,
}

/// The results of an experiment's steps.
pub(crate) struct Findings {
    pub(crate) tally: Tally,
    pub(crate) exit_codes: ExitCodes,
    /// Name, expected value and actual value.
    pub(crate) figures: Vec<(&'static str, i64, i64)>,
}

impl Experiment {
    /// The name of [`consumer_crash`](Self::consumer_crash).
    pub const CONSUMER_CRASH: &str = "consumer-crash";
    /// The name of [`lease_takeover`](Self::lease_takeover).
    pub const LEASE_TAKEOVER: &str = "lease-takeover";
    /// The name of [`relay_crash`](Self::relay_crash).
    pub const RELAY_CRASH: &str = "relay-crash";

    pub(crate) async fn run(
        &self,
        name: &'static str,
        destination: &'static str,
        steps: impl AsyncFnOnce(&Harness<'_>) -> Result<Findings, CommandError>,
        watch: &dyn Watch,
        interrupted: impl AsyncFnMut(),
    ) -> Result<Report, CommandError> {
        Counter::check(self.counter, name)?;
        let start = Instant::now();
        let config = HarnessConfig {
            lab: name,
            destination,
            // One partition keeps the messages in order.
            partitions: 1,
            broker: self.broker.clone(),
            database: self.database.clone(),
        };
        let all_steps =
            async |harness: &Harness<'_>| Ok((self.components(harness).await?, steps(harness).await?));
        let (components, Findings { tally, exit_codes, figures }) =
            Harness::run(config, self.program.clone(), watch, all_steps, interrupted).await?;
        let card = Card {
            experiment: name,
            product: broker_of(&self.broker)?.to_owned(),
            database: database_kind(&self.database)?,
            counter: self.counter.map(Counter::as_str),
            components,
            captured_at: now(),
            duration_ms: number(start.elapsed().as_millis()).unsigned_abs(),
            exit_codes,
            assertions: figures
                .into_iter()
                .map(|(name, expected, actual)| Assertion { name, expected, actual })
                .collect(),
        };
        Ok(Report { lines: tally.lines, card })
    }

    async fn components(&self, harness: &Harness<'_>) -> Result<Components, CommandError> {
        harness.set_activity("reading versions");
        let program = Component {
            version: concat!("aftercommit ", env!("CARGO_PKG_VERSION")).to_owned(),
            sha256: Some(self.program.digest()?),
        };
        let broker = Component::server(&harness.ctx.product, &harness.admin.version().await);
        let name = database_kind(&self.database)?;
        Ok(Components {
            program,
            broker_client: broker::client(&harness.ctx.product),
            broker,
            database_client: broker::client(name),
            database: Component::server(name, &harness.db.version().await?),
        })
    }
}

/// Reads the effects, and logs a line for each.
pub(crate) async fn take_snapshot(
    harness: &Harness<'_>,
    tally: &mut Tally,
) -> Result<Vec<(String, String)>, CommandError> {
    let since = Instant::now();
    let rows = harness.db.effects().await?;
    for (message_id, order) in &rows {
        let line = snapshot(&harness.ctx, message_id, order, since);
        harness.watch.line(&line);
        tally.add(line);
    }
    Ok(rows)
}

pub(crate) fn number(figure: impl TryInto<i64>) -> i64 {
    figure.try_into().unwrap_or(i64::MAX)
}
