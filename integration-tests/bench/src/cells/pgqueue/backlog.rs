//! The PostgreSQL broker with a million waiting messages against ten thousand. `--messages` scales both.
//!
//! Each side keeps its database through all rounds, so their inboxes grow alike. A pass tops up the queue, starts a consumer
//! with batches of 100, and times it from the first handler's start to that of the 8,000th message. The batch handler leaves the
//! queue the largest share of the work.

use crate::error::Result;
use crate::options::Options;
use crate::pgqueue::{PgQueue, SMALL_BATCH};
use crate::report::Row;
use crate::rounds::compare_rates;
use crate::starts::Starts;
use crate::target::Target;

/// A pass takes under a second, so a run has several.
const PASSES: u32 = 3;

pub(crate) async fn long_against_short(target: &Target, options: &Options) -> Result<Row> {
    let long = options.messages.saturating_mul(500) / 3;
    let short = long / 100;
    // The rest keeps the short queue's prefetch full until the clock stops.
    let timed = short * 4 / 5;
    let title = format!("batch handler with {long} waiting messages ÷ {short}");
    let long_queue = PgQueue::create(target).await?;
    let short_queue = PgQueue::create(target).await?;
    eprintln!("publishing {long} messages");
    long_queue.fill_to(long).await?;

    let run = async |is_long: bool| {
        if is_long { rate(&long_queue, long, timed).await } else { rate(&short_queue, short, timed).await }
    };
    let rates = compare_rates(options.rounds, &title, [true, false], run).await?;
    long_queue.database.remove().await?;
    short_queue.database.remove().await?;
    Ok(Row::of_rates(&title, &rates, Some(0.8), Some(1.0)))
}

async fn rate(queue: &PgQueue, waiting: u32, timed: u32) -> Result<f64> {
    let mut seconds = 0.0;
    for _ in 0..PASSES {
        queue.fill_to(waiting).await?;
        let starts = Starts::new(timed);
        let running = queue.start(queue.connect().await?, SMALL_BATCH, &starts).await?;
        let waited = starts.wait().await;
        // If the consumer has failed, its error says more than the stall.
        running.until(async {}).await?;
        let [first, last] = waited?;
        seconds += last.duration_since(first).as_secs_f64();
    }
    // This fails if a message was applied twice.
    queue.database.count_effects().await?;
    Ok(f64::from(PASSES * timed) / seconds)
}
