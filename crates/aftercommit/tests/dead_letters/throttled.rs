//! A broker that delivers dead letters more slowly than the idle timeout.

use std::time::Duration;

use aftercommit::DeadLetters;
use aftercommit::core::{Backlog, Batch, Capabilities, Signal, Source, SourceError};
use aftercommit::inbox::dead_letters::{Bulk, DeadLetterError, DeadLetterFilter};
use aftercommit::inbox::driver::dead_letters::{End, Incomplete};
use aftercommit::memory::Time;
use async_trait::async_trait;
use tokio::time::{Instant, sleep_until};

use crate::fixture::{broker, dead_letter_all, dry_run, subscription};
use crate::wrapped::wrap_dead_letters;

const IDS: [&str; 3] = ["a", "b", "c"];

async fn throttled(interval: Duration) -> DeadLetters {
    let broker = broker(Time::Virtual).await;
    dead_letter_all(&broker, &IDS).await;
    let throttle =
        move |inner| ThrottledSource { inner, interval, due: Instant::now(), remaining: IDS.len() };
    DeadLetters::new(wrap_dead_letters(broker, throttle), subscription())
}

#[tokio::test(start_paused = true)]
async fn reading_outlasts_the_idle_timeout_while_a_backlog_remains() {
    let (ids, end) = dry_run(&throttled(Duration::from_secs(40)).await, &DeadLetterFilter::new()).await;
    assert_eq!(ids, IDS);
    assert_eq!(end, Some(End::Silence));
}

#[tokio::test(start_paused = true)]
async fn backlog_that_never_arrives_is_an_error() {
    let dead_letters = throttled(Duration::from_secs(3600)).await;
    let Incomplete { summary, error, .. } =
        dead_letters.run(&DeadLetterFilter::new(), &Bulk::replay(), |_, _, _| {}).await.unwrap_err();
    assert!(matches!(error, DeadLetterError::Stalled { idle } if idle.as_secs() == 60), "{error:?}");
    assert_eq!((summary.replayed, summary.end), (1, None));
}

/// Delivers one dead letter per interval.
struct ThrottledSource {
    inner: Box<dyn Source>,
    interval: Duration,
    due: Instant,
    remaining: usize,
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl Source for ThrottledSource {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn health(&self) -> Signal {
        self.inner.health()
    }

    async fn recv(&mut self, _: usize) -> Result<Batch, SourceError> {
        sleep_until(self.due).await;
        let batch = self.inner.recv(1).await?;
        (self.due, self.remaining) = (Instant::now() + self.interval, self.remaining - 1);
        Ok(batch)
    }

    async fn backlog(&mut self) -> Result<Backlog, SourceError> {
        Ok(if self.remaining == 0 { Backlog::Drained } else { Backlog::Remaining })
    }

    async fn close(self: Box<Self>) -> Result<(), SourceError> {
        self.inner.close().await
    }
}
