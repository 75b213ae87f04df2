//! A broker that delivers dead letters more slowly than the idle timeout.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::core::{Backlog, Batch, BrokerError, Capabilities, Finding, Signal, Source, SourceError};
use aftercommit::inbox::letters::{End, Filter, LettersError, Taking};
use aftercommit::memory::{MemoryBroker, Time};
use aftercommit::{Broker, DeadLetters, Destination, Message, Outgoing, Publisher, Subscription};
use async_trait::async_trait;
use tokio::time::{Instant, sleep_until};

use crate::stage::{broker, park_all, rest, subscription};

const IDS: [&str; 3] = ["a", "b", "c"];

async fn taking(interval: Duration) -> Taking {
    let broker = broker(Time::Virtual).await;
    park_all(&broker, &IDS).await;
    let letters = DeadLetters::new(Arc::new(Throttled { broker, interval }), subscription());
    letters.take(&Filter::new()).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_pause_longer_than_the_idle_timeout_does_not_end_the_reading() {
    let mut taking = taking(Duration::from_secs(40)).await;
    assert_eq!(rest(&mut taking).await, IDS);
    assert_eq!(taking.end(), Some(End::Silence));
}

#[tokio::test(start_paused = true)]
async fn letters_that_remain_and_never_arrive_are_an_error() {
    let mut taking = taking(Duration::from_secs(3600)).await;
    assert!(taking.next().await.unwrap().is_some());
    let error = taking.next().await.unwrap_err();
    assert!(matches!(error, LettersError::Stalled { idle } if idle.as_secs() == 60), "{error:?}");
    assert_eq!(taking.end(), None);
}

struct Throttled {
    broker: MemoryBroker,
    interval: Duration,
}

#[async_trait]
impl Broker for Throttled {
    fn product(&self) -> &'static str {
        self.broker.product()
    }

    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        self.broker.declare(subscription).await
    }

    async fn check(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        self.broker.check(subscription).await
    }

    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        self.broker.source(subscription).await
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        self.broker.publisher().await
    }

    fn again(&self, subscription: &Subscription, message: Message, after: Duration) -> Option<Outgoing> {
        self.broker.again(subscription, message, after)
    }

    fn dead_letter(&self, subscription: &Subscription) -> Destination {
        self.broker.dead_letter(subscription)
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        let inner = self.broker.dead_letters(subscription).await?;
        Ok(Box::new(Slow { inner, interval: self.interval, due: Instant::now(), left: IDS.len() }))
    }
}

/// Delivers one dead letter per interval.
struct Slow {
    inner: Box<dyn Source>,
    interval: Duration,
    due: Instant,
    left: usize,
}

#[async_trait]
impl Source for Slow {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn health(&self) -> Signal {
        self.inner.health()
    }

    async fn recv(&mut self, _: usize) -> Result<Batch, SourceError> {
        sleep_until(self.due).await;
        let batch = self.inner.recv(1).await?;
        (self.due, self.left) = (Instant::now() + self.interval, self.left - 1);
        Ok(batch)
    }

    async fn backlog(&mut self) -> Result<Backlog, SourceError> {
        Ok(if self.left == 0 { Backlog::Drained } else { Backlog::Remaining })
    }

    async fn close(self: Box<Self>) -> Result<(), SourceError> {
        self.inner.close().await
    }
}
