//! What nearly every trial does: connect, declare, publish, take, look.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{
    BoxError, Broker, Delivery, Destination, Message, Outgoing, Publisher, Receipt, SettleError, Settled,
    Settlement, Signal, Source, Subscription,
};

use super::stage::{Depth, Stage};
use crate::poll::Pacer;

/// How soon a source that cannot make progress must say so.
const NOT_READY_WITHIN: Duration = Duration::from_secs(30);

/// Fails the trial unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($text:tt)+) => {
        if !$condition {
            return Err(format!($($text)+).into());
        }
    };
}
pub(crate) use ensure;

/// One consumer with its source declared, and a publisher on the same connection.
pub(crate) struct TestContext {
    pub(crate) stage: Arc<dyn Stage>,
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) publisher: Arc<dyn Publisher>,
    pub(crate) subscription: Subscription,
    pub(crate) to: Destination,
}

impl TestContext {
    pub(crate) async fn open(stage: Arc<dyn Stage>) -> Result<Self, BoxError> {
        Self::with_prefetch(stage, 20).await
    }

    pub(crate) async fn with_prefetch(stage: Arc<dyn Stage>, prefetch: u16) -> Result<Self, BoxError> {
        let broker = stage.connect().await?;
        let subscription = stage.subscription("first", "topic")?.with_prefetch(prefetch)?;
        broker.declare(&subscription).await?;
        let publisher = Arc::from(broker.publisher().await?);
        let to = stage.destination("topic");
        Ok(Self { stage, broker, publisher, subscription, to })
    }

    pub(crate) async fn source(&self) -> Result<Box<dyn Source>, BoxError> {
        let source = self.broker.source(&self.subscription).await?;
        self.until_up(&source.health()).await?;
        Ok(source)
    }

    /// Waits for something that must happen.
    pub(crate) async fn within<T>(
        &self,
        what: &str,
        future: impl Future<Output = T> + Send,
    ) -> Result<T, BoxError> {
        let patience = self.stage.patience();
        match tokio::time::timeout(patience, future).await {
            Ok(found) => Ok(found),
            Err(_) => Err(format!("waited {patience:?} in vain: {what}").into()),
        }
    }

    pub(crate) async fn send(&self, message: Message) -> Result<Receipt, BoxError> {
        let sent = self.publisher.publish(Outgoing::new(self.to.clone(), message));
        Ok(self.within("the answer to a publish", sent).await??)
    }

    /// Publishes `0`, `1`, … one after the other.
    pub(crate) async fn send_numbers(&self, numbers: std::ops::Range<u32>) -> Result<(), BoxError> {
        for number in numbers {
            self.send(Message::new(number.to_string())).await?;
        }
        Ok(())
    }

    /// Takes exactly so many deliveries.
    pub(crate) async fn take(
        &self,
        source: &mut Box<dyn Source>,
        count: usize,
    ) -> Result<Vec<Delivery>, BoxError> {
        let mut taken = Vec::new();
        while taken.len() < count {
            let what = format!("delivery {} of {count}", taken.len() + 1);
            taken.extend(self.within(&what, source.recv(count - taken.len())).await??);
        }
        ensure!(taken.len() == count, "{} deliveries although {count} were asked for", taken.len());
        Ok(taken)
    }

    pub(crate) async fn take_one(&self, source: &mut Box<dyn Source>) -> Result<Delivery, BoxError> {
        self.take(source, 1).await?.pop().ok_or_else(|| "an empty batch".into())
    }

    /// Takes and acknowledges exactly so many, and answers their bodies in the order of arrival.
    pub(crate) async fn consume(
        &self,
        source: &mut Box<dyn Source>,
        count: usize,
    ) -> Result<Vec<String>, BoxError> {
        let mut bodies = Vec::new();
        while bodies.len() < count {
            let delivery = self.take_one(source).await?;
            bodies.push(body(&delivery));
            ack(delivery).await?;
        }
        Ok(bodies)
    }

    /// Takes and acknowledges what comes, closes, and does so again until nothing is left; answers the bodies. An ack may be
    /// lost on the way, and what was staged is flushed by the close.
    pub(crate) async fn drain(&self, mut source: Box<dyn Source>) -> Result<BTreeSet<String>, BoxError> {
        let mut bodies = BTreeSet::new();
        let draining = async {
            loop {
                self.settle_all(&mut source, &mut bodies).await?;
                self.close(source).await?;
                if self.depth().await?.total() == 0 {
                    return Ok::<_, BoxError>(());
                }
                source = self.source().await?;
            }
        };
        self.within("an empty source", draining).await??;
        Ok(bodies)
    }

    /// Takes and acknowledges as long as something comes within the quiet time.
    async fn settle_all(
        &self,
        source: &mut Box<dyn Source>,
        bodies: &mut BTreeSet<String>,
    ) -> Result<(), BoxError> {
        while let Ok(batch) = tokio::time::timeout(self.stage.quiet(), source.recv(5)).await {
            for delivery in batch? {
                bodies.insert(body(&delivery));
                match ack(delivery).await {
                    Ok(_) | Err(SettleError::Lost { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }

    /// Fails if anything comes within the quiet time.
    pub(crate) async fn expect_no_delivery(&self, source: &mut Box<dyn Source>) -> Result<(), BoxError> {
        match tokio::time::timeout(self.stage.quiet(), source.recv(1)).await {
            Err(_) => Ok(()),
            Ok(Ok(batch)) => {
                let bodies: Vec<_> = batch.into_iter().map(|delivery| body(&delivery)).collect();
                Err(format!("nothing should have come, but {bodies:?} did").into())
            }
            Ok(Err(error)) => Err(error.into()),
        }
    }

    pub(crate) async fn depth(&self) -> Result<Depth, BoxError> {
        self.stage.depth(&self.subscription).await
    }

    /// Waits until the source holds so many messages, settled ones not counted.
    pub(crate) async fn until_total(&self, total: u64) -> Result<(), BoxError> {
        self.until_within(total..=total).await
    }

    /// Waits until the source holds what it may hold with `open` messages unsettled and `settled` others
    /// settled, in whatever order.
    pub(crate) async fn until_left(&self, open: u64, settled: u64) -> Result<(), BoxError> {
        self.until_within(self.stage.left(open, settled)).await
    }

    /// Waits until the broker has taken back every unsettled delivery.
    pub(crate) async fn until_released(&self) -> Result<(), BoxError> {
        let waiting = async {
            let mut pacer = Pacer::start();
            while self.depth().await?.unsettled > 0 {
                self.stage.expire_leases().await?;
                pacer.pause().await;
            }
            Ok(())
        };
        self.within("no unsettled delivery", waiting).await?
    }

    async fn until_within(&self, total: RangeInclusive<u64>) -> Result<(), BoxError> {
        let mut last = Depth::default();
        let reached = tokio::time::timeout(self.stage.patience(), async {
            let mut pacer = Pacer::start();
            loop {
                last = self.depth().await?;
                if total.contains(&last.total()) {
                    return Ok::<_, BoxError>(());
                }
                pacer.pause().await;
            }
        });
        match reached.await {
            Ok(result) => result,
            Err(_) => Err(format!("the source holds {last:?}, and it should be {total:?} in all").into()),
        }
    }

    /// Fails unless what comes again is right: all that is open, and of what was acknowledged only what
    /// the answer said may come again.
    pub(crate) async fn comes_again(
        &self,
        open: &[&str],
        acked: &BTreeMap<String, Settled>,
    ) -> Result<(), BoxError> {
        let mut source = self.source().await?;
        let mut came = BTreeSet::new();
        while !open.iter().all(|wanted| came.contains(*wanted)) {
            let batch = self.within("what is open", source.recv(1)).await??;
            came.extend(batch.into_iter().map(|delivery| body(&delivery)));
        }
        while let Ok(batch) = tokio::time::timeout(self.stage.quiet(), source.recv(1)).await {
            came.extend(batch?.into_iter().map(|delivery| body(&delivery)));
        }
        self.close(source).await?;
        for body in came.iter().filter(|body| !open.contains(&body.as_str())) {
            let answer = acked.get(body);
            let may = self.stage.settlement() == Settlement::UpTo && answer == Some(&Settled::Staged);
            ensure!(may, "{body} came again, though its ack answered {answer:?}");
        }
        Ok(())
    }

    /// Closes the source and fails unless it then holds what it may hold with so many open and settled.
    pub(crate) async fn close_left(
        &self,
        source: Box<dyn Source>,
        open: u64,
        settled: u64,
    ) -> Result<(), BoxError> {
        self.close(source).await?;
        self.until_left(open, settled).await
    }

    /// Closes the source and fails unless it then holds exactly so many messages.
    pub(crate) async fn close_with(&self, source: Box<dyn Source>, total: u64) -> Result<(), BoxError> {
        self.close(source).await?;
        self.until_total(total).await
    }

    pub(crate) async fn close(&self, source: Box<dyn Source>) -> Result<(), BoxError> {
        Ok(self.within("close", source.close()).await??)
    }

    pub(crate) async fn until_up(&self, health: &Signal) -> Result<(), BoxError> {
        self.within("health is up", until(|| health.is_up())).await
    }

    pub(crate) async fn until_down(&self, health: &Signal) -> Result<(), BoxError> {
        let is_down = tokio::time::timeout(NOT_READY_WITHIN, until(|| !health.is_up())).await.is_ok();
        ensure!(is_down, "health is still up after {NOT_READY_WITHIN:?}");
        Ok(())
    }
}

/// Looks until the condition holds. To be bounded by the caller.
pub(crate) async fn until(holds: impl Fn() -> bool + Send) {
    while !holds() {
        pause().await;
    }
}

/// Between two looks at something that nobody announces.
pub(crate) async fn pause() {
    tokio::time::sleep(Duration::from_millis(5)).await;
}

/// The body as text, for messages of trials.
pub(crate) fn body(delivery: &Delivery) -> String {
    delivery.message.body.as_deref().map_or_else(
        || "(absent)".to_owned(),
        |body| String::from_utf8_lossy(&body[..body.len().min(40)]).into_owned(),
    )
}

/// Acknowledges. The suite is the one place beside the inbox's evidence that may.
#[expect(clippy::disallowed_methods, reason = "the suite tests ack itself")]
pub(crate) async fn ack(delivery: Delivery) -> Result<Settled, SettleError> {
    delivery.into_acker().ack().await
}

/// The numbers `from..to` as the bodies that [`TestContext::send_numbers`] sends.
pub(crate) fn numbers(range: std::ops::Range<u32>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}
