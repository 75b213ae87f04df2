//! Setup and assertions shared by the broker tests.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{
    BoxError, Broker, Delivery, Destination, Message, Outgoing, Publisher, Receipt, SettleError, Settled,
    Settlement, Signal, Source, Subscription,
};

use super::fixture::Ability;
use super::sandbox::{BrokerSandbox, Depth};
use crate::poll::Pacer;
use crate::support::within;
pub(crate) use crate::support::{TestResult, ack, ensure, pause, until};

pub(crate) type Case = crate::case::Case<Arc<dyn BrokerSandbox>, Ability>;

/// How soon a source that cannot make progress must report itself unhealthy.
const NOT_READY_WITHIN: Duration = Duration::from_secs(30);

/// A declared subscription and a publisher on one connection.
pub(crate) struct TestContext {
    pub(crate) sandbox: Arc<dyn BrokerSandbox>,
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) publisher: Arc<dyn Publisher>,
    pub(crate) subscription: Subscription,
    pub(crate) to: Destination,
}

impl TestContext {
    pub(crate) async fn open(sandbox: Arc<dyn BrokerSandbox>) -> Result<Self, BoxError> {
        Self::with_prefetch(sandbox, 20).await
    }

    pub(crate) async fn with_prefetch(
        sandbox: Arc<dyn BrokerSandbox>,
        prefetch: u16,
    ) -> Result<Self, BoxError> {
        let broker = sandbox.connect().await?;
        let subscription = sandbox.at_broker("first", "topic")?.with_prefetch(prefetch)?;
        broker.declare(&subscription).await?;
        let publisher = Arc::from(broker.publisher().await?);
        let to = sandbox.destination("topic");
        Ok(Self { sandbox, broker, publisher, subscription, to })
    }

    pub(crate) async fn source(&self) -> Result<Box<dyn Source>, BoxError> {
        let source = self.broker.source(&self.subscription).await?;
        self.until_up(&source.health()).await?;
        Ok(source)
    }

    pub(crate) async fn within<T>(&self, what: &str, future: impl Future<Output = T>) -> Result<T, BoxError> {
        within(self.sandbox.patience(), what, future).await
    }

    pub(crate) async fn send(&self, message: Message) -> Result<Receipt, BoxError> {
        let sent = self.publisher.publish(Outgoing::new(self.to.clone(), message));
        Ok(self.within("a publish result", sent).await??)
    }

    /// Publishes each number as a body, sequentially.
    pub(crate) async fn send_numbers(&self, numbers: std::ops::Range<u32>) -> TestResult {
        for number in numbers {
            self.send(Message::new(number.to_string())).await?;
        }
        Ok(())
    }

    /// Receives exactly `count` deliveries.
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
        ensure!(taken.len() == count, "received {} deliveries, requested {count}", taken.len());
        Ok(taken)
    }

    pub(crate) async fn take_one(&self, source: &mut Box<dyn Source>) -> Result<Delivery, BoxError> {
        self.take(source, 1).await?.pop().ok_or_else(|| "recv returned an empty batch".into())
    }

    /// Receives and acknowledges `count` deliveries. Returns their bodies in arrival order.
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

    /// Acknowledges everything, closes the source and repeats until it is empty: an ack can be lost, and staged acks
    /// are flushed only by the close. Returns the bodies.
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

    /// Acknowledges deliveries until none arrives within [`BrokerSandbox::quiet`].
    async fn settle_all(&self, source: &mut Box<dyn Source>, bodies: &mut BTreeSet<String>) -> TestResult {
        while let Ok(batch) = tokio::time::timeout(self.sandbox.quiet(), source.recv(5)).await {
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

    /// Fails if a delivery arrives within [`BrokerSandbox::quiet`].
    pub(crate) async fn expect_no_delivery(&self, source: &mut Box<dyn Source>) -> TestResult {
        match tokio::time::timeout(self.sandbox.quiet(), source.recv(1)).await {
            Err(_) => Ok(()),
            Ok(Ok(batch)) => {
                let bodies: Vec<_> = batch.into_iter().map(|delivery| body(&delivery)).collect();
                Err(format!("expected no delivery, got {bodies:?}").into())
            }
            Ok(Err(error)) => Err(error.into()),
        }
    }

    pub(crate) async fn depth(&self) -> Result<Depth, BoxError> {
        self.sandbox.depth(&self.subscription).await
    }

    /// Waits until the source's depth is `total`.
    pub(crate) async fn until_total(&self, total: u64) -> TestResult {
        self.until_within(total..=total).await
    }

    /// Waits until the source's depth is within [`BrokerSandbox::left`].
    pub(crate) async fn until_remaining(&self, open: u64, settled: u64) -> TestResult {
        self.until_within(self.sandbox.left(open, settled)).await
    }

    /// Waits until the broker has requeued every unsettled delivery.
    pub(crate) async fn until_released(&self) -> TestResult {
        let waiting = async {
            let mut pacer = Pacer::start();
            while self.depth().await?.unsettled > 0 {
                self.sandbox.expire_leases().await?;
                pacer.pause().await;
            }
            Ok(())
        };
        self.within("unsettled deliveries to be requeued", waiting).await?
    }

    async fn until_within(&self, total: RangeInclusive<u64>) -> TestResult {
        let mut last = Depth::default();
        let reached = tokio::time::timeout(self.sandbox.patience(), async {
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
            Err(_) => Err(format!("expected a total depth of {total:?}, got {last:?}").into()),
        }
    }

    /// Checks that all of `open` is redelivered, and of `acked` only those whose ack was staged.
    pub(crate) async fn expect_redelivery(
        &self,
        open: &[&str],
        acked: &BTreeMap<String, Settled>,
    ) -> TestResult {
        let mut source = self.source().await?;
        let mut received = BTreeSet::new();
        while !open.iter().all(|expected_body| received.contains(*expected_body)) {
            let batch = self.within("the unsettled messages", source.recv(1)).await??;
            received.extend(batch.into_iter().map(|delivery| body(&delivery)));
        }
        while let Ok(batch) = tokio::time::timeout(self.sandbox.quiet(), source.recv(1)).await {
            received.extend(batch?.into_iter().map(|delivery| body(&delivery)));
        }
        self.close(source).await?;
        for body in received.iter().filter(|body| !open.contains(&body.as_str())) {
            let result = acked.get(body);
            let is_allowed =
                self.sandbox.settlement() == Settlement::UpTo && result == Some(&Settled::Staged);
            ensure!(is_allowed, "{body} was redelivered although its ack returned {result:?}");
        }
        Ok(())
    }

    /// Closes the source and waits until its depth is within [`BrokerSandbox::left`].
    pub(crate) async fn close_with_remaining(
        &self,
        source: Box<dyn Source>,
        open: u64,
        settled: u64,
    ) -> TestResult {
        self.close(source).await?;
        self.until_remaining(open, settled).await
    }

    /// Closes the source and waits until its depth is `total`.
    pub(crate) async fn close_with(&self, source: Box<dyn Source>, total: u64) -> TestResult {
        self.close(source).await?;
        self.until_total(total).await
    }

    pub(crate) async fn close(&self, source: Box<dyn Source>) -> TestResult {
        Ok(self.within("the source to close", source.close()).await??)
    }

    pub(crate) async fn until_up(&self, health: &Signal) -> TestResult {
        self.within("the source to be healthy", until(|| health.is_up())).await
    }

    pub(crate) async fn until_down(&self, health: &Signal) -> TestResult {
        let is_down = tokio::time::timeout(NOT_READY_WITHIN, until(|| !health.is_up())).await.is_ok();
        ensure!(is_down, "the source is still healthy after {NOT_READY_WITHIN:?}");
        Ok(())
    }
}

/// The first 40 bytes of the body, as text.
pub(crate) fn body(delivery: &Delivery) -> String {
    delivery.message.body.as_deref().map_or_else(
        || "(absent)".to_owned(),
        |body| String::from_utf8_lossy(&body[..body.len().min(40)]).into_owned(),
    )
}

/// The bodies that [`TestContext::send_numbers`] publishes for `range`.
pub(crate) fn numbers(range: std::ops::Range<u32>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}
