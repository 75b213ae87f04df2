//! The fixture: a private topic and subscription, with helpers to inspect them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use aftercommit_core::{BoxError, Destination, Message, Outgoing, RetryPolicy, Subscription};
use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::test_consumer::{Killable, TestHandler, Tune};
use aftercommit_end_to_end::until::{TIMEOUT, until};
use aftercommit_inbox::Running;
use aftercommit_pulsar::{Config, connect};
use futures_util::future::try_join_all;
use test_servers::services::pulsar::{Backlog, Operator};
use test_support::pulsar::server::{NODES, ProxiedRoute, Server, route_url, with_long_timeouts};
use tokio::time::{Instant, sleep};

/// The delay between the three attempts.
pub(crate) const BACKOFF: Duration = Duration::from_millis(400);

pub(crate) struct Setup {
    pub(crate) server: Arc<Server>,
    pub(crate) topic: String,
    retry: RetryPolicy,
}

impl Setup {
    /// On the shared node.
    pub(crate) async fn new(partitions: Option<u32>) -> Result<Self, BoxError> {
        Self::on(NODES.shared().await?, partitions).await
    }

    pub(crate) async fn on(server: Arc<Server>, partitions: Option<u32>) -> Result<Self, BoxError> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        // Metrics are read by this name, so it differs from those of the Kafka cases in the same binary.
        let topic = format!("p{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let setup = Self { server, topic, retry: RetryPolicy::new([BACKOFF; 2])? };
        setup.operate(move |operator, topic| operator.create_topic(topic, partitions)).await?;
        // Creates the subscription and the dead-letter topic.
        connect(setup.config()).await?.declare(&setup.subscription()).await?;
        Ok(setup)
    }

    /// Keeps later messages of a key from overtaking one that is redelivered because the database was busy.
    pub(crate) fn blocking_keys(mut self) -> Self {
        self.retry = self.retry.blocking_keys();
        self
    }

    /// Sends every retry through the retry topic.
    pub(crate) async fn with_tier(mut self) -> Result<Self, BoxError> {
        self.retry = self.retry.with_max_local_delay(Duration::ZERO);
        connect(self.config()).await?.declare(&self.subscription()).await?;
        Ok(self)
    }

    /// Named after its topic, so that its metrics are unique to this test.
    pub(crate) fn consumer(&self) -> &str {
        &self.topic
    }

    pub(crate) fn subscription(&self) -> Subscription {
        Subscription::new(&*self.topic, &*self.topic)
            .expect("valid names")
            .failures_at_broker()
            .with_retry(self.retry.clone())
    }

    pub(crate) fn dead_letter_topic(&self) -> String {
        format!("{0}.{0}.dead", self.topic)
    }

    /// The settings of a member without a proxy.
    pub(crate) fn config(&self) -> Config {
        config_at(&self.server.url())
    }

    pub(crate) async fn operate<T: Send + 'static>(
        &self,
        act: impl FnOnce(&Operator, &str) -> test_servers::Result<T> + Send + 'static,
    ) -> Result<T, BoxError> {
        let topic = self.topic.clone();
        self.server.operate(move |operator| act(operator, &topic)).await
    }

    /// Publishes `each` messages per key in order, with `KEY-NUMBER` as id and body. Retries on retryable errors.
    pub(crate) async fn send_by_key(&self, keys: usize, each: usize) -> Result<(), BoxError> {
        let publisher = connect(self.config()).await?.publisher().await?;
        let to = Destination::new(&self.topic);
        let sending = (0..keys).map(|key| {
            let (publisher, to) = (&publisher, &to);
            async move {
                for number in 0..each {
                    let id = id_of(key, number);
                    let message = Message::new(id.clone()).with_id(id).with_key(key.to_string());
                    let deadline = Instant::now() + TIMEOUT * 6;
                    while let Err(error) = publisher.publish(Outgoing::new(to.clone(), message.clone())).await
                    {
                        if !error.is_retryable() || Instant::now() > deadline {
                            return Err(error);
                        }
                        sleep(Duration::from_millis(50)).await;
                    }
                }
                Ok(())
            }
        });
        try_join_all(sending).await?;
        Ok(())
    }

    /// Republishes the first message to each partition.
    pub(crate) async fn repeat_first(&self, partitions: u32) -> Result<(), BoxError> {
        let publisher = connect(self.config()).await?.publisher().await?;
        for partition in 0..partitions {
            let to = Destination::new(&self.topic).with_routing_key(partition.to_string());
            let id = id_of(0, 0);
            let message = Message::new(id.clone()).with_id(id).with_key("0");
            publisher.publish(Outgoing::new(to, message)).await?;
        }
        Ok(())
    }

    pub(crate) async fn backlog(&self) -> Result<Backlog, BoxError> {
        self.operate(|operator, topic| operator.backlog(topic, topic)).await
    }

    pub(crate) async fn until_no_backlog(&self) {
        self.until_entries(0).await;
    }

    pub(crate) async fn until_entries(&self, count: u64) {
        until("the backlog", TIMEOUT, || async {
            match self.backlog().await {
                Ok(backlog) if backlog.entries == count => Ok(()),
                other => Err(format!("{other:?} instead of {count}")),
            }
        })
        .await;
    }
}

pub(crate) fn id_of(key: usize, number: usize) -> String {
    format!("{key:02}-{number:04}")
}

/// The settings of a member behind a proxy.
pub(crate) fn proxied_config(route: &ProxiedRoute) -> Config {
    config_at(&route_url(route))
}

fn config_at(url: &str) -> Config {
    Config::new(url)
        .and_then(|config| with_long_timeouts(config).with_partitions_refresh(Duration::from_millis(500)))
        .expect("valid settings")
}

pub(crate) fn ids(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| format!("m{number:04}")).collect()
}

pub(crate) async fn start(
    setup: &Setup,
    config: Config,
    database: &Database,
    handler: &TestHandler,
    tune: Tune,
) -> Result<Running, BoxError> {
    let consumer = handler.consumer(database).shutdown_timeout(Duration::from_secs(60));
    Ok(tune(consumer).start(connect(config).await?, setup.subscription()).await?)
}

/// Starts a consumer behind its own proxy.
pub(crate) async fn start_killable(
    setup: &Arc<Setup>,
    change: impl FnOnce(Config) -> Config,
    database: &Database,
    handler: &TestHandler,
    tune: Tune,
) -> Result<Killable, BoxError> {
    let route = setup.server.route()?;
    let config = change(proxied_config(&route));
    let (setup, database, handler) = (Arc::clone(setup), database.clone(), handler.clone());
    let disconnect = move || route.disconnect();
    Killable::start(async move { start(&setup, config, &database, &handler, tune).await }, disconnect).await
}
