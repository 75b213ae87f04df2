//! The conformance `BrokerSandbox` for the in-memory broker: one broker per test, in virtual time.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use aftercommit_conformance::broker::{Ability, BrokerFixture, BrokerSandbox, Depth, Part};
use aftercommit_conformance::driver::faults::{FaultyBroker, Script};
use aftercommit_core::{BoxError, Broker, Destination, HeaderValue, Headers, Hint, Settlement, Subscription};
use aftercommit_memory::driver::{Broken, Distribution, Limit, Overflow};
use aftercommit_memory::{MemoryBroker, Settings, Time};

/// Creates a broker for each test.
#[derive(Clone, Copy, Debug)]
pub struct Fixture {
    /// The broker's settings.
    pub settings: Settings,
    /// How a queue is distributed among its sources.
    pub distribution: Distribution,
    /// The guarantee that the broker violates, for mutation tests.
    pub broken: Option<Broken>,
    /// Whether calls pass through the fault decorators, with no fault enabled.
    pub decorated: bool,
    /// How long tests wait for an expected result. A database on a busy machine is slow, however fast this broker is.
    pub timeout: Duration,
}

/// Enough in virtual time, and short because tests time out when a switch is on.
impl Default for Fixture {
    fn default() -> Self {
        let timeout = Duration::from_secs(3);
        let (settings, distribution) = Default::default();
        Self { settings, distribution, broken: None, decorated: false, timeout }
    }
}

/// Tokio's clock is paused, so a timeout expires immediately.
pub fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()
}

#[async_trait]
impl BrokerFixture for Fixture {
    fn product(&self) -> &'static str {
        "memory"
    }

    fn absent(&self) -> Vec<(Ability, &'static str)> {
        match self.distribution {
            Distribution::SingleActive => vec![(Ability::SharedSource, "only one source is active")],
            _ => Vec::new(),
        }
    }

    async fn sandbox(&self, _trial: &str, _needs: &[Ability]) -> Result<Arc<dyn BrokerSandbox>, BoxError> {
        let broker = MemoryBroker::with_distribution(self.settings, self.distribution);
        let server = match self.broken {
            Some(defect) => broker.with_broken(defect),
            None => broker,
        };
        Ok(Arc::new(MemorySandbox { server, fixture: *self }))
    }
}

struct MemorySandbox {
    server: MemoryBroker,
    fixture: Fixture,
}

impl MemorySandbox {
    const fn is_partitioned(&self) -> bool {
        matches!(self.fixture.distribution, Distribution::Partitioned(_))
    }

    fn exchange(topic: &str) -> String {
        format!("events.{topic}")
    }
}

#[async_trait]
impl BrokerSandbox for MemorySandbox {
    async fn connect(&self) -> Result<Arc<dyn Broker>, BoxError> {
        let broker = Arc::new(self.server.connect());
        if self.fixture.decorated {
            return Ok(Arc::new(FaultyBroker::new(broker, Script::record())));
        }
        Ok(broker)
    }

    fn subscription(&self, consumer: &str, topic: &str) -> Result<Subscription, BoxError> {
        let source = format!("{topic}.{consumer}");
        Ok(Subscription::new(consumer, source)?.with_binding(Self::exchange(topic), "key"))
    }

    fn destination(&self, topic: &str) -> Destination {
        Destination::new(Self::exchange(topic)).with_routing_key("key")
    }

    async fn depth(&self, subscription: &Subscription) -> Result<Depth, BoxError> {
        let depth = self.server.depth(&subscription.source).ok_or("there is no such queue")?;
        let ready = u64::try_from(depth.ready + depth.waiting)?;
        Ok(Depth { ready, unsettled: u64::try_from(depth.unsettled)? })
    }

    fn settlement(&self) -> Settlement {
        if self.is_partitioned() { Settlement::UpTo } else { Settlement::Each }
    }

    fn hint(&self) -> Hint {
        if self.is_partitioned() { Hint::FirstTime } else { Hint::Always }
    }

    fn now(&self) -> Duration {
        self.server.clock().now()
    }

    async fn pass(&self, time: Duration) {
        match self.fixture.settings.time {
            Time::Virtual => self.server.clock().advance(time),
            Time::Real => tokio::time::sleep(time).await,
        }
    }

    fn patience(&self) -> Duration {
        self.fixture.timeout
    }

    /// With a real database, the broker's clock runs several times faster than real time.
    fn delay(&self) -> Duration {
        Duration::from_secs(60)
    }

    fn publish_deadline(&self) -> Duration {
        self.fixture.settings.publish_deadline
    }

    fn native(&self) -> Headers {
        [("colour".to_owned(), HeaderValue::text("blue"))].into_iter().collect()
    }

    fn too_large(&self) -> usize {
        self.fixture.settings.max_size + 1
    }

    async fn unroutable(&self) -> Result<Destination, BoxError> {
        self.server.make_exchange("unroutable");
        Ok(Destination::new("unroutable").with_routing_key("key"))
    }

    async fn full(&self) -> Result<Destination, BoxError> {
        self.server.make_queue("full", Some(Limit { max: 0, overflow: Overflow::Refuse }));
        Ok(Destination::new("").with_routing_key("full"))
    }

    async fn cut(&self) -> Result<(), BoxError> {
        self.server.cut_connections();
        Ok(())
    }

    async fn take_down(&self) -> Result<(), BoxError> {
        self.server.take_down();
        Ok(())
    }

    async fn bring_up(&self) -> Result<(), BoxError> {
        self.server.bring_up();
        Ok(())
    }

    async fn restart(&self) -> Result<(), BoxError> {
        self.server.restart();
        Ok(())
    }

    async fn stall(&self) -> Result<(), BoxError> {
        self.server.stall();
        Ok(())
    }

    async fn go_on(&self) -> Result<(), BoxError> {
        self.server.go_on();
        Ok(())
    }

    async fn remove(&self, part: Part, subscription: &Subscription) -> Result<(), BoxError> {
        match part {
            Part::Source => self.server.delete_queue(&subscription.source),
            Part::DeadLetter => {
                self.server.delete_queue(&self.server.dead_letter(subscription).routing_key);
            }
            Part::Route => {
                for binding in &subscription.bindings {
                    self.server.unbind(&binding.from, &subscription.source);
                }
            }
        }
        Ok(())
    }

    async fn occupy(&self, subscription: &Subscription) -> Result<(), BoxError> {
        let limit = Limit { max: 7, overflow: Overflow::Refuse };
        self.server.make_queue(&subscription.source, Some(limit));
        Ok(())
    }

    async fn limit(&self, subscription: &Subscription) -> Result<(), BoxError> {
        let limit = Limit { max: 7, overflow: Overflow::DropOldest };
        self.server.make_queue(&subscription.source, Some(limit));
        Ok(())
    }
}
