//! Latency of the PostgreSQL broker against pgmq with a notification for every insert.
//!
//! After 20 messages to warm up, 200 follow at about 40 a second. Each is timed from before its publish to the start of its
//! handler, which on both sides is within an open transaction. The publisher shares no connection with the consumer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::{sleep_until, timeout};

use crate::error::{Error, Result};
use crate::options::Options;
use crate::pgqueue::{Handler, PgQueue};
use crate::plain::pgmq::{Pgmq, Script};
use crate::process::wait_until_idle;
use crate::report::{Figure, Row, Unit};
use crate::rounds::{STALLED, compare};
use crate::starts::Starts;
use crate::target::Target;

const TITLE: &str = "median latency at 40/s ÷ pgmq";
/// These are not timed, because they wait for connections and for statements to be prepared.
const WARM_UP: u32 = 20;

pub(crate) async fn slow_stream(target: &Target, options: &Options) -> Result<Row> {
    let script = Script::fetch()?;
    let samples = options.messages / 30;
    let messages = WARM_UP + samples;
    let median = async |is_aftercommit: bool| {
        if is_aftercommit {
            through_pgqueue(target, messages).await
        } else {
            through_pgmq(target, &script, messages).await
        }
    };
    let medians = compare(options.rounds, TITLE, Unit::Milliseconds, [true, false], median).await?;
    let note = format!("pgmq {}: unthrottled notifications; {samples} samples per run", script.version);
    Ok(Row { note, ..Row::new(TITLE, Unit::Milliseconds, &medians, Some(1.1), Some(0.5)) })
}

async fn through_pgqueue(target: &Target, messages: u32) -> Result<f64> {
    let queue = PgQueue::create(target).await?;
    let starts = Starts::new(messages);
    let running = queue.start(queue.connect().await?, Handler::Single, &starts).await?;
    let broker = queue.connect().await?;
    let publisher = broker.publisher().await?;
    let sent = publish_slowly(messages, async |_| queue.publish(&*publisher).await).await?;
    let waited = starts.wait().await;
    // If the consumer has failed, its error says more than the stall.
    running.until(async {}).await?;
    waited?;
    queue.database.verify_effects(messages).await?;
    queue.database.remove().await?;
    Ok(median_millis(&sent, &starts))
}

async fn through_pgmq(target: &Target, script: &Script, messages: u32) -> Result<f64> {
    let pgmq = Pgmq::create(target, script).await?;
    let starts = Starts::new(messages);
    let listener = pgmq.listen().await?;
    let worker = tokio::spawn(listener.handle(messages, Arc::clone(&starts)));
    let mut connection = pgmq.database.target.connect().await?;
    let sent = publish_slowly(messages, async |number| pgmq.send(&mut connection, number).await).await?;
    let ended = timeout(STALLED, worker).await.map_err(|_| Error::new("pgmq's listener stalled"))?;
    ended??;
    pgmq.database.verify_effects(messages).await?;
    pgmq.database.remove().await?;
    Ok(median_millis(&sent, &starts))
}

/// Publishes messages `0..messages`, and returns when each call began.
async fn publish_slowly(
    messages: u32,
    mut publish: impl AsyncFnMut(u32) -> Result<()>,
) -> Result<Vec<Instant>> {
    wait_until_idle().await?;
    let mut sent = Vec::with_capacity(messages as usize);
    let mut due = Instant::now();
    for number in 0..messages {
        due += pause(number);
        sleep_until(due.into()).await;
        sent.push(Instant::now());
        publish(number).await?;
    }
    Ok(sent)
}

/// Pauses spread evenly up to 50 ms. A constant one could stay in step with a consumer's timer.
fn pause(number: u32) -> Duration {
    Duration::from_micros(u64::from(number) * 30_901 % 50_000)
}

fn median_millis(sent: &[Instant], starts: &Starts) -> f64 {
    let timed = starts.all().into_iter().filter(|(number, _)| *number >= WARM_UP);
    let waits =
        timed.filter_map(|(number, started)| Some(started.duration_since(*sent.get(number as usize)?)));
    Figure::of(waits.map(|wait| wait.as_secs_f64() * 1e3)).median
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_give_forty_messages_a_second() {
        let total: Duration = (0..200).map(pause).sum();
        assert!((total.as_secs_f64() - 5.0).abs() < 0.1, "{total:?}");
    }
}
