//! Slow handlers in lease mode, against the rate at which they would run without any overhead.
//!
//! 200 lanes on a pool of 10 handle 18,000 messages. Each handler sleeps for 100 ms, and its completion inserts one row.
//! The baseline is a fixed rate and the run is CPU-bound, so the ratio depends on the host.

use std::time::Duration;

use aftercommit_inbox::{Consumer, lease_fn};

use crate::app;
use crate::error::Result;
use crate::fixture::Fixture;
use crate::options::Options;
use crate::report::{Figure, Row};
use crate::rounds::run_consumer;
use crate::target::Target;

const TITLE: &str = "200 handlers of 100 ms, pool of 10 ÷ ideal";
const HANDLERS: u16 = 200;
const HANDLER_TIME: Duration = Duration::from_millis(100);
/// The store adds two, which makes a pool of 10.
const CONNECTIONS: usize = 8;
/// The consumer's default.
const PREFETCH: u16 = 5 * HANDLERS;

pub(super) async fn slow_handlers(target: &Target, options: &Options) -> Result<Row> {
    let ideal = f64::from(HANDLERS) / HANDLER_TIME.as_secs_f64();
    let build = async |fixture: &Fixture| {
        let call = lease_fn(async |_, _| {
            tokio::time::sleep(HANDLER_TIME).await;
            Ok(())
        });
        let handler = call.commit_with(|db, (), message| Box::pin(app::apply(db, message)));
        Ok(Consumer::leased(app::store(target, &fixture.name, CONNECTIONS).await?, handler)
            .lanes(HANDLERS.into()))
    };
    let mut runs = Vec::with_capacity(options.rounds);
    for round in 1..=options.rounds {
        let run = run_consumer(Fixture::open(target).await?, options.messages * 3, PREFETCH, build).await?;
        eprintln!(
            "{TITLE}: round {round} of {}: {:.0}/s; {:.0} µs of CPU per message",
            options.rounds, run.rate, run.cpu
        );
        runs.push(run);
    }
    let rates: Vec<_> = runs.iter().map(|run| [run.rate, ideal]).collect();
    let cpu = Figure::of(runs.iter().map(|run| run.cpu)).median;
    let note = format!("each completion inserts one row; {cpu:.0} µs of client CPU per message");
    Ok(Row { note, ..Row::of_rates(TITLE, &rates, Some(0.7), Some(0.9)) })
}
