//! The fixture: a private topic and consumer group, with helpers to inspect them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use aftercommit_core::driver::chain;
use aftercommit_core::{
    BoxError, Delivery, Destination, Message, Outgoing, Publisher, RetryPolicy, SettleError, Source,
    Subscription,
};
use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::test_consumer::{Killable, TestHandler, Tune};
use aftercommit_end_to_end::until::{TIMEOUT, until};
use aftercommit_inbox::Running;
use aftercommit_kafka::{Config, connect};
use futures_util::future::try_join_all;
use test_servers::services::kafka::{Group, Operator};
pub(crate) use test_support::broker::ack;
use test_support::kafka::server::{NODES, ProxiedRoute, Server, with_long_timeouts};

/// Long enough to avoid evictions on a busy machine. Members learn of a rebalance within a quarter of it.
const SESSION: Duration = Duration::from_secs(10);

/// For a sole member that is never killed.
const LONG_SESSION: Duration = Duration::from_secs(60);

/// For tests that wait for the session to expire and tolerate an early expiry.
pub(crate) const SHORT_SESSION: Duration = Duration::from_millis(1500);

/// How long to wait for unexpected messages after the expected ones.
pub(crate) const QUIET: Duration = Duration::from_secs(2);

pub(crate) struct Setup {
    pub(crate) server: Arc<Server>,
    pub(crate) topic: String,
    pub(crate) retry: RetryPolicy,
    publisher: Box<dyn Publisher>,
}

impl Setup {
    /// On the shared node.
    pub(crate) async fn new(partitions: i32) -> Result<Self, BoxError> {
        Self::on(NODES.shared().await?, partitions, &[]).await
    }

    pub(crate) async fn on(
        server: Arc<Server>,
        partitions: i32,
        settings: &'static [(&'static str, &'static str)],
    ) -> Result<Self, BoxError> {
        // Short, because thread names are limited to 15 bytes and start with "kafka".
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let topic = format!("t{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let name = topic.clone();
        // A node that has just started or is starved of CPU may briefly report no brokers.
        until("a topic", TIMEOUT, || async {
            let (name, subscription) =
                (name.clone(), Subscription::new(&*name, &*name).expect("valid names").failures_at_broker());
            let make = move |operator: &Operator| match operator.ends(&name) {
                Ok(_) => Ok(()),
                Err(_) => operator.create_topic(&name, partitions, settings),
            };
            server.operate(make).await.map_err(|error| error.to_string())?;
            let observer = connect(with_long_timeouts(config_at(&server.bootstrap())))
                .await
                .map_err(|error| error.to_string())?;
            // Also creates the dead-letter topic.
            observer.declare(&subscription).await.map_err(|error| error.to_string())
        })
        .await;
        let observer = connect(with_long_timeouts(config_at(&server.bootstrap()))).await?;
        let retry = RetryPolicy::new([Duration::from_millis(100); 2])?;
        Ok(Self { publisher: observer.publisher().await?, server, topic, retry })
    }

    /// Retries with these delays, all through retry topics.
    pub(crate) async fn with_tiers(mut self, delays: &[Duration]) -> Result<Self, BoxError> {
        self.retry = RetryPolicy::new(delays)?.with_max_local_delay(Duration::ZERO);
        let subscription = self.subscription().with_retry(self.retry.clone());
        connect(self.config()).await?.declare(&subscription).await?;
        Ok(self)
    }

    /// Named after its topic, so that its metrics are unique to this test.
    pub(crate) fn consumer(&self) -> String {
        self.topic.clone()
    }

    /// Some cases read a compacted topic.
    pub(crate) fn subscription(&self) -> Subscription {
        Subscription::new(&*self.topic, &*self.topic)
            .expect("valid names")
            .failures_at_broker()
            .allow_unsafe_setting("compaction")
    }

    fn group(&self) -> String {
        format!("{0}.{0}", self.topic)
    }

    pub(crate) fn dead_letter_topic(&self) -> String {
        format!("{0}.{0}.dead", self.topic)
    }

    /// The retry topic for this delay, or for immediate redelivery.
    pub(crate) fn tier(&self, delay: Option<&str>) -> String {
        let end = delay.map(|delay| format!(".{delay}")).unwrap_or_default();
        format!("{0}.{0}.retry{end}", self.topic)
    }

    /// Settings for the group's only member, without a proxy.
    pub(crate) fn config(&self) -> Config {
        self.shared().with_session_timeout(LONG_SESSION).expect("a valid session timeout")
    }

    /// Settings for one of several members.
    pub(crate) fn shared(&self) -> Config {
        with_long_timeouts(config_at(&self.server.bootstrap()))
    }

    /// Opens a source, retrying because the timeouts in `config` may be short.
    pub(crate) async fn source(&self, config: Config) -> Result<Box<dyn Source>, BoxError> {
        let opened = until("a source", TIMEOUT, || async {
            let opened = async { connect(config.clone()).await?.source(&self.subscription()).await };
            match opened.await {
                Err(error) if error.is_retryable() => Err(error.to_string()),
                opened => Ok(opened),
            }
        });
        Ok(opened.await?)
    }

    pub(crate) fn to(&self) -> Destination {
        Destination::new(&self.topic)
    }

    pub(crate) async fn publish(&self, message: Message) -> Result<(), BoxError> {
        self.publisher.publish(Outgoing::new(self.to(), message)).await?;
        Ok(())
    }

    /// Publishes to a partition, in order, the id as body.
    pub(crate) async fn send<I: AsRef<str>>(
        &self,
        partition: i32,
        ids: impl IntoIterator<Item = I> + Send,
    ) -> Result<(), BoxError> {
        self.send_all(partition, ids, |message| message).await
    }

    /// Like `send`, with the partition as key, so that the messages are handled in order.
    pub(crate) async fn send_in_order<I: AsRef<str>>(
        &self,
        partition: i32,
        ids: impl IntoIterator<Item = I> + Send,
    ) -> Result<(), BoxError> {
        self.send_all(partition, ids, |message| message.with_key(partition.to_string())).await
    }

    async fn send_all<I: AsRef<str>>(
        &self,
        partition: i32,
        ids: impl IntoIterator<Item = I> + Send,
        change: impl Fn(Message) -> Message + Send,
    ) -> Result<(), BoxError> {
        let to = Destination::new(&self.topic).with_routing_key(partition.to_string());
        let mut sends = Vec::new();
        for id in ids {
            let id = id.as_ref().to_owned();
            let message = change(Message::new(id.clone()).with_id(id));
            sends.push(self.publisher.publish(Outgoing::new(to.clone(), message)));
        }
        // Sent in order, with all in flight before the first is acknowledged.
        try_join_all(sends).await?;
        Ok(())
    }

    /// Runs `act` with the topic's name.
    pub(crate) async fn operate<T: Send + 'static>(
        &self,
        act: impl FnOnce(&Operator, &str) -> test_servers::Result<T> + Send + 'static,
    ) -> Result<T, BoxError> {
        let topic = self.topic.clone();
        self.server.operate(move |operator| act(operator, &topic)).await
    }

    pub(crate) async fn committed(&self) -> Result<BTreeMap<i32, i64>, BoxError> {
        let group = self.group();
        self.operate(move |operator, topic| operator.committed(&group, topic)).await
    }

    /// The offset that is committed for the first partition.
    pub(crate) async fn first_committed(&self) -> Result<Option<i64>, String> {
        Ok(self.committed().await.map_err(|error| error.to_string())?.get(&0).copied())
    }

    pub(crate) async fn describe_group(&self) -> Result<Option<Group>, String> {
        let group = self.group();
        self.server.operate(move |operator| operator.group(&group)).await.map_err(|error| error.to_string())
    }

    /// Waits until the group is at the end of every partition.
    pub(crate) async fn until_no_lag(&self) {
        until("lag 0", TIMEOUT, || async {
            let group = self.group();
            let lag = self.operate(move |operator, topic| operator.lag(&group, topic)).await;
            let lag = lag.map_err(|error| error.to_string())?;
            if lag.values().all(|lag| lag.offsets() == 0) { Ok(()) } else { Err(format!("{lag:?}")) }
        })
        .await;
    }

    /// Waits until the group has `count` members, each with partitions.
    pub(crate) async fn until_members(&self, count: usize) {
        let each = |group: &Group| {
            group.members.len() == count && group.members.iter().all(|member| !member.partitions.is_empty())
        };
        self.until_group(&format!("{count} members with partitions"), each).await;
    }

    /// Waits until `count` partitions are assigned in total.
    pub(crate) async fn until_assigned(&self, count: usize) {
        let all = |group: &Group| {
            group.members.iter().map(|member| member.partitions.len()).sum::<usize>() == count
        };
        self.until_group(&format!("{count} assigned partitions"), all).await;
    }

    async fn until_group(&self, what: &str, is_met: impl Fn(&Group) -> bool) {
        until(what, TIMEOUT, || async {
            match self.describe_group().await? {
                Some(group) if group.state == "Stable" && is_met(&group) => Ok(()),
                group => Err(format!("{group:?}")),
            }
        })
        .await;
    }
}

/// The settings of a member behind a proxy.
pub(crate) fn proxied_config(route: &ProxiedRoute) -> Config {
    config_at(&route.bootstrap())
}

pub(crate) fn config_at(bootstrap: &str) -> Config {
    Config::new(&format!("kafka://{bootstrap}"))
        .and_then(|config| config.with_session_timeout(SESSION))
        .and_then(|config| config.with_metadata_refresh(Duration::from_millis(500)))
        .and_then(|config| config.with_close_within(Duration::from_secs(5)))
        .expect("valid settings")
}

pub(crate) fn ids(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| format!("m{number:03}")).collect()
}

pub(crate) async fn start(
    setup: &Setup,
    config: Config,
    database: &Database,
    handler: &TestHandler,
    tune: Tune,
) -> Result<Running, BoxError> {
    let subscription = setup.subscription().with_retry(setup.retry.clone());
    // The timeouts in `config` may be too short for a busy broker, so retry.
    let started = until("a consumer", TIMEOUT, || async {
        let consumer = tune(handler.consumer(database).shutdown_timeout(TIMEOUT));
        let started = async { consumer.start(connect(config.clone()).await?, subscription.clone()).await };
        match started.await {
            Err(error) if error.is_retryable() => Err(chain(&error)),
            started => Ok(started),
        }
    });
    Ok(started.await?)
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

/// Receives until the source is idle.
pub(crate) async fn take_all(source: &mut Box<dyn Source>) -> Result<Vec<Delivery>, BoxError> {
    let mut taken = Vec::new();
    while let Ok(batch) = tokio::time::timeout(QUIET, source.recv(100)).await {
        taken.extend(batch?);
    }
    Ok(taken)
}

/// Asserts that the acknowledgement of each delivery is lost.
pub(crate) async fn assert_acks_are_lost(deliveries: Vec<Delivery>) {
    for delivery in deliveries {
        let settled = ack(delivery).await;
        assert!(matches!(settled, Err(SettleError::Lost { .. })), "{settled:?}");
    }
}
