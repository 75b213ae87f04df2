//! Slow handlers in lease mode, against the rate at which they would run without any overhead.
//!
//! 200 lanes on a pool of 10 handle 18,000 messages. Each handler sleeps for 100 ms. In `handlers` its completion inserts
//! one row, and in `handlers-no-write` it runs no user code.
//! The baseline is a fixed rate and the run is CPU-bound, so the ratio depends on the host.

use std::time::Duration;

use aftercommit_core::{Failure, Message};
use aftercommit_inbox::{Consumer, Handled, Lease, LeaseHandler};
use aftercommit_sql::PgInbox;
use async_trait::async_trait;
use sqlx::PgConnection;

use crate::app;
use crate::error::Result;
use crate::fixture::Fixture;
use crate::options::Options;
use crate::report::{Figure, Row};
use crate::rounds::run_consumer;
use crate::target::Target;

const TITLE: &str = "200 handlers of 100 ms, pool of 10 ÷ ideal";
const NO_WRITE_TITLE: &str = "200 handlers of 100 ms without a write, pool of 10 ÷ ideal";
const HANDLERS: u16 = 200;
const HANDLER_TIME: Duration = Duration::from_millis(100);
/// The store adds two, which makes a pool of 10.
const CONNECTIONS: usize = 8;
/// The consumer's default.
const PREFETCH: u16 = 5 * HANDLERS;

struct Slow {
    has_write: bool,
}

#[async_trait]
impl LeaseHandler<PgInbox> for Slow {
    type Output = ();

    async fn handle(&self, _: &Lease) -> Result<(), Failure> {
        tokio::time::sleep(HANDLER_TIME).await;
        Ok(())
    }

    async fn complete(&self, db: &mut PgConnection, _: &(), message: &Message) -> Result<Handled, Failure> {
        if self.has_write { app::apply(db, message).await } else { Ok(Handled::Applied) }
    }

    fn result_without_writes(&self, _: &(), _: &Message) -> Option<Handled> {
        (!self.has_write).then_some(Handled::Applied)
    }
}

/// Each completion has a transaction of its own, for the handler's write.
pub(super) async fn slow_handlers(target: &Target, options: &Options) -> Result<Row> {
    let build = |store| Consumer::leased(store, Slow { has_write: true });
    let row = against_ideal(target, options, TITLE, "effects", build).await?;
    Ok(Row { note: format!("each completion inserts one row; {}", row.note), ..row })
}

/// A completion runs no user code, so only the inbox record shows that a message was handled.
pub(super) async fn without_write(target: &Target, options: &Options) -> Result<Row> {
    let build = |store| Consumer::leased(store, Slow { has_write: false });
    against_ideal(target, options, NO_WRITE_TITLE, "inbox_messages", build).await
}

async fn against_ideal(
    target: &Target,
    options: &Options,
    title: &str,
    verified_table: &'static str,
    build: impl Fn(PgInbox) -> Consumer<PgInbox>,
) -> Result<Row> {
    let ideal = f64::from(HANDLERS) / HANDLER_TIME.as_secs_f64();
    let consumer = async |fixture: &Fixture| {
        Ok(build(app::store(target, &fixture.name, CONNECTIONS).await?).lanes(HANDLERS.into()))
    };
    let mut runs = Vec::with_capacity(options.rounds);
    for round in 1..=options.rounds {
        let mut fixture = Fixture::open(target).await?;
        fixture.verified_table = verified_table;
        let run = run_consumer(fixture, options.messages * 3, PREFETCH, consumer).await?;
        eprintln!(
            "{title}: round {round} of {}: {:.0}/s; {:.0} µs of CPU per message; {} transactions completed {} messages",
            options.rounds, run.rate, run.cpu, run.counted.commits, run.messages
        );
        runs.push(run);
    }
    let rates: Vec<_> = runs.iter().map(|run| [run.rate, ideal]).collect();
    let cpu = Figure::of(runs.iter().map(|run| run.cpu)).median;
    let note = format!("{cpu:.0} µs of client CPU per message");
    Ok(Row { note, ..Row::of_rates(title, &rates, Some(0.7), Some(0.9)) })
}
