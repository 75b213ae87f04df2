//! A consumer whose inbox has millions of records, against one whose inbox is empty.
//!
//! It handles 18,000 messages as in the cell `one`. The large inbox has 11 million records with random ids, of which the
//! oldest million are expired. Pruning runs on the consumer's pool, at its normal pace.

use std::time::Instant;

use aftercommit_core::ConsumerName;
use aftercommit_inbox::driver::retention::Prune;
use aftercommit_sql::PgInbox;
use sqlx::AssertSqlSafe;
use time::OffsetDateTime;
use tokio_util::sync::CancellationToken;

use super::throughput::{row, shape};
use crate::app;
use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::options::Options;
use crate::plain::CONSUMER;
use crate::report::{Figure, Row};
use crate::rounds::{Run, run_consumer};
use crate::target::Target;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Inbox {
    Empty,
    Large,
    Pruning,
}

struct Cell<'a> {
    target: &'a Target,
    options: &'a Options,
    /// The schema of the large inbox, which all runs share.
    schema: String,
    store: PgInbox,
    expired: u32,
    runs: u32,
    /// Records per second.
    prune_rates: Vec<f64>,
}

pub(super) async fn large_inbox(target: &Target, options: &Options) -> Result<[Row; 2]> {
    let schema = format!("bench_large_{}", std::process::id());
    let store = app::store(target, &schema, 1).await?;
    let mut cell =
        Cell { target, options, schema, store, expired: options.rows / 10, runs: 0, prune_rates: Vec::new() };
    let measured = cell.measure().await;
    execute(&cell.store, &format!("DROP SCHEMA {} CASCADE", cell.schema)).await?;
    let rounds = measured?;
    let against_empty = |inbox: Inbox| {
        Vec::from_iter(rounds.iter().map(|runs| [runs[inbox as usize], runs[Inbox::Empty as usize]]))
    };
    let large =
        row(&format!("{} inbox records ÷ none", options.rows), &against_empty(Inbox::Large), Some(0.9), None);
    let title = format!("the same while pruning {} more ÷ none", cell.expired);
    let pruning = row(&title, &against_empty(Inbox::Pruning), Some(0.85), None);
    let note =
        format!("{}; pruned {:.0} records a second", pruning.note, Figure::of(cell.prune_rates).median);
    Ok([large, Row { note, ..pruning.part("pruning") }])
}

impl Cell<'_> {
    async fn measure(&mut self) -> Result<Vec<[Run; 3]>> {
        fill(&self.store, self.options.rows + self.expired).await?;
        let mut rounds = Vec::with_capacity(self.options.rounds);
        for round in 1..=self.options.rounds {
            // The order rotates, so that a drift of the machine affects all three.
            let mut order = [Inbox::Empty, Inbox::Large, Inbox::Pruning];
            order.rotate_left(round % 3);
            let mut runs = [self.run(order[0]).await?, self.run(order[1]).await?, self.run(order[2]).await?];
            runs.rotate_right(round % 3);
            let [empty, large, pruning] = runs.map(|run| run.rate);
            eprintln!(
                "round {round} of {}: empty {empty:.0}/s, large {large:.0}/s, pruning {pruning:.0}/s",
                self.options.rounds
            );
            rounds.push(runs);
        }
        Ok(rounds)
    }

    async fn run(&mut self, inbox: Inbox) -> Result<Run> {
        let (shape, messages) = (shape(self.options, 16, 1)?, self.options.messages * 3);
        let mut fixture = Fixture::open(self.target).await?;
        fixture.first_number = self.runs * messages;
        self.runs += 1;
        let prune = if inbox == Inbox::Pruning { Some(self.next_prune().await?) } else { None };
        let (stop, mut pruning) = (CancellationToken::new(), None);
        let build = async |fixture: &Fixture| {
            let schema = if inbox == Inbox::Empty { &fixture.name } else { &self.schema };
            let store = app::store_for(self.target, schema, &fixture.name, shape.connections).await?;
            pruning = prune.map(|prune| tokio::spawn(prune_until(prune, store.clone(), stop.clone())));
            Ok(app::inserting(store).lanes(shape.connections))
        };
        let run = run_consumer(fixture, messages, shape.prefetch, build).await;
        stop.cancel();
        if let Some(pruning) = pruning {
            self.prune_rates.push(pruning.await??);
        }
        run
    }

    /// Gives each run as many expired records to prune as the first.
    async fn next_prune(&self) -> Result<Prune> {
        let pruned =
            aftercommit_inbox::InboxStore::pruned_through(&self.store, &ConsumerName::new(CONSUMER)?).await?;
        let before =
            pruned.unwrap_or(OffsetDateTime::UNIX_EPOCH) + time::Duration::seconds(self.expired.into());
        Ok(Prune::new(ConsumerName::new(CONSUMER)?, before))
    }
}

/// Random ids in the format of the messages', one per second. The index is built afterwards, which is much faster, and with
/// the density that random inserts leave.
pub(super) async fn fill(store: &PgInbox, total: u32) -> Result<()> {
    eprintln!("filling an inbox with {total} records");
    execute(store, "ALTER TABLE inbox_messages DROP CONSTRAINT inbox_messages_pkey").await?;
    for first in (0..total).step_by(1_000_000) {
        let last = total.min(first + 1_000_000);
        execute(store, &format!(
            "INSERT INTO inbox_messages SELECT '{CONSUMER}', left(md5(n::text), 16) || '-' || to_hex(n + 2147483648), \
             to_timestamp(n) FROM generate_series({first} + 1, {last}) AS n"
        ))
        .await?;
        eprintln!("{last} records");
    }
    eprintln!("building its index");
    execute(
        store,
        "ALTER TABLE inbox_messages ADD PRIMARY KEY (consumer_name, message_id) WITH (fillfactor = 70)",
    )
    .await?;
    execute(store, "VACUUM ANALYZE inbox_messages").await
}

async fn execute(store: &PgInbox, sql: &str) -> Result<()> {
    sqlx::raw_sql(AssertSqlSafe(sql)).execute(store.pool()).await?;
    Ok(())
}

/// Prunes on the consumer's pool, as its background task does. Returns the records per second.
#[expect(clippy::cast_precision_loss, reason = "far fewer than 2^52 records")]
async fn prune_until(prune: Prune, store: PgInbox, stop: CancellationToken) -> Result<f64> {
    let started = Instant::now();
    let pruned = prune.run(&store, &stop, |_| {}).await?;
    if !stop.is_cancelled() {
        return Err(Error::new("the prune finished before the run; raise --rows or lower --messages"));
    }
    Ok(pruned.records as f64 / started.elapsed().as_secs_f64())
}
