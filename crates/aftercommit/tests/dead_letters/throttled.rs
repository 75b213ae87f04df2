//! A broker that delivers dead letters more slowly than the idle timeout.

use std::time::Duration;

use aftercommit::DeadLetters;
use aftercommit::core::{Backlog, Batch, Capabilities, Signal, Source, SourceError};
use aftercommit::inbox::dead_letters::{DeadLetterError, DeadLetterFilter};
use aftercommit::inbox::driver::dead_letters::{End, Taking};
use aftercommit::memory::Time;
use async_trait::async_trait;
use tokio::time::{Instant, sleep_until};

use crate::fixture::{broker, dead_letter_all, remaining_ids, subscription};
use crate::wrapped::wrap_dead_letters;

const IDS: [&str; 3] = ["a", "b", "c"];

async fn taking(interval: Duration) -> Taking {
    let broker = broker(Time::Virtual).await;
    dead_letter_all(&broker, &IDS).await;
    let throttle =
        move |inner| ThrottledSource { inner, interval, due: Instant::now(), remaining: IDS.len() };
    let dead_letters = DeadLetters::new(wrap_dead_letters(broker, throttle), subscription());
    dead_letters.take(&DeadLetterFilter::new()).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn reading_outlasts_the_idle_timeout_while_a_backlog_remains() {
    let mut taking = taking(Duration::from_secs(40)).await;
    assert_eq!(remaining_ids(&mut taking).await, IDS);
    assert_eq!(taking.end(), Some(End::Silence));
}

#[tokio::test(start_paused = true)]
async fn backlog_that_never_arrives_is_an_error() {
    let mut taking = taking(Duration::from_secs(3600)).await;
    assert!(taking.next().await.unwrap().is_some());
    let error = taking.next().await.unwrap_err();
    assert!(matches!(error, DeadLetterError::Stalled { idle } if idle.as_secs() == 60), "{error:?}");
    assert_eq!(taking.end(), None);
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
