//! The demo: a thousand orders and four consumer crashes.

use std::collections::BTreeSet;
use std::time::Instant;

use aftercommit_diagnostics::command::CommandError;
use serde::Serialize;

use crate::harness::{Harness, HarnessConfig};
use crate::plan::{Crash, CrashAt, Plan, twice};
use crate::role::{Consume, Method, Role};
use crate::tally::Tally;
use crate::{Program, Watch};

/// The settings of the demo.
#[derive(Clone)]
pub struct Demo {
    /// The executable to start as producer and consumers.
    pub program: Program,
    /// URL of the broker.
    pub broker: String,
    /// URL of the database, or `sqlite:` for a temporary file.
    pub database: String,
    /// Determines which orders are sent twice, the publishing order and the crash points.
    pub seed: u64,
    /// Acknowledges before committing, which deliberately breaks the guarantee.
    pub confirm_first: bool,
}

impl std::fmt::Debug for Demo {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Omits the URLs, which may contain passwords.
        f.debug_struct("Demo").field("seed", &self.seed).finish_non_exhaustive()
    }
}

/// The results of the demo.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Figures {
    /// Messages that the broker confirmed to the producer.
    pub published_total: u64,
    /// Distinct ids among them.
    pub unique_message_ids: u64,
    /// Deliveries that the consumers received.
    pub received_total: u64,
    /// Deliveries that were redeliveries.
    pub redelivered_count: u64,
    /// Deliveries that the inbox skipped as duplicates.
    pub duplicates_observed: u64,
    /// Effects that were applied more than once.
    pub duplicates_applied: u64,
    /// Effects in the database.
    #[serde(rename = "business_rows")]
    pub business_rows: u64,
    /// Published ids without an effect.
    pub lost: u64,
    /// Messages left in the queue.
    pub queue_depth_after: u64,
    /// Consumers that exited with 137.
    pub crashes: u64,
    /// The seed of the run.
    pub seed: u64,
    /// The duration in milliseconds.
    pub duration_ms: u64,
    /// The broker's name, such as `rabbitmq`.
    pub product: String,
}

impl Figures {
    /// Whether the guarantee held: nothing was lost or applied twice.
    #[must_use]
    pub fn promise_held(&self) -> bool {
        self.lost == 0
            && self.duplicates_applied == 0
            && self.business_rows == self.unique_message_ids
            && self.queue_depth_after == 0
    }

    /// Returns the result as a sentence.
    #[must_use]
    pub fn verdict(&self) -> String {
        if self.promise_held() {
            return "the guarantee held: nothing lost, nothing applied twice".to_owned();
        }
        format!(
            "the guarantee was violated: {} lost, {} applied twice, {} left in the queue",
            self.lost, self.duplicates_applied, self.queue_depth_after
        )
    }
}

impl Demo {
    /// Publishes the orders, crashes and restarts consumers, drains the queue and counts the effects.
    ///
    /// Everything that the run created is then deleted. For `interrupted`, see
    /// [`Experiment::consumer_crash`](crate::Experiment::consumer_crash).
    ///
    /// # Errors
    /// [`CommandError`] if the run cannot finish. A violated guarantee is not an error.
    ///
    /// # Cancel safety
    /// A dropped future kills its processes, but leaves the queue and tables behind.
    pub async fn run(
        &self,
        watch: &dyn Watch,
        interrupted: impl AsyncFnMut(),
    ) -> Result<Figures, CommandError> {
        let config = HarnessConfig {
            lab: "demo",
            destination: "orders.demo",
            partitions: 3,
            broker: self.broker.clone(),
            database: self.database.clone(),
        };
        let steps = async |harness: &Harness<'_>| self.execute(harness).await;
        Harness::run(config, self.program.clone(), watch, steps, interrupted).await
    }

    async fn execute(&self, harness: &Harness<'_>) -> Result<Figures, CommandError> {
        let start = Instant::now();
        let mut tally = Tally::default();
        let Plan { sends, crashes } = Plan::of_seed(self.seed);
        let spared = twice(&sends);
        let (product, messages) = (&harness.ctx.product, sends.len());
        harness.watch.step(&format!("publishing {messages} messages to {product}"));
        harness.publish(Role::Producer { sends, at_once: 50 }, &mut tally).await?;
        let twice = tally.published - length(tally.published_ids.len());
        harness.watch.step(&format!("published {}, including {twice} duplicates", tally.published));
        let method = if self.confirm_first { Method::ConfirmFirst } else { Method::Inbox };
        let role = Consume { method, prefetch: 10, crash: None, spared };
        for (number, crash) in crashes.iter().enumerate() {
            let code = harness.crash(role.clone(), *crash, &mut tally).await?;
            let at = self.crash_point(*crash);
            harness.watch.step(&format!("crash {}: {at}, exit code {code}; started again", number + 1));
        }
        harness.drain_cleanly(role, &mut tally).await?;
        let depth = harness.wait_until_idle().await?.ready;
        harness.watch.step(&format!("drained: {} deliveries in total", tally.received));
        let rows = harness.db.effects().await?;
        let with_effect: BTreeSet<&String> = rows.iter().map(|(message_id, _)| message_id).collect();
        let lost = tally.published_ids.iter().filter(|id| !with_effect.contains(id)).count();
        Ok(Figures {
            published_total: tally.published,
            unique_message_ids: length(tally.published_ids.len()),
            received_total: tally.received,
            redelivered_count: tally.redelivered,
            duplicates_observed: tally.duplicates,
            duplicates_applied: length(rows.len() - with_effect.len()),
            business_rows: length(rows.len()),
            lost: length(lost),
            queue_depth_after: depth,
            crashes: length(crashes.len()),
            seed: self.seed,
            duration_ms: u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX),
            product: harness.ctx.product.clone(),
        })
    }

    const fn crash_point(&self, crash: Crash) -> &'static str {
        match (self.confirm_first, crash.at) {
            (true, _) => "between acknowledgement and commit",
            (false, CrashAt::BeforeConfirm) => "between commit and acknowledgement",
            (false, CrashAt::InHandler) => "inside the handler",
        }
    }
}

fn length(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}
