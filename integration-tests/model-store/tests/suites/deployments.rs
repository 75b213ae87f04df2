//! Rolling deploys, rollbacks and second databases, which involve heartbeats and their timeouts.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::chain;
use aftercommit_core::driver::environment::now_utc;
use aftercommit_core::{Broker, Destination, Message, Outgoing, Subscription};
use aftercommit_inbox::{Consumer, ConsumerError, Handled, InboxStore as _, Router, Running, handler_fn};
use aftercommit_model_store::{Database, ModelStore};
use parking_lot::Mutex;
use test_support::suites::{AnySession, AnyStore};
use tokio::time::sleep;

trials!(
    rolling_deploy_handles_a_new_type_once_and_in_each_keys_order,
    rollbacks_block_no_key_and_lose_no_message_of_the_new_type,
    instance_of_another_database_is_refused_only_while_one_runs,
    restored_database_needs_no_confirmation_beside_running_instances,
);

const SEEDS: u64 = 12;
const KEYS: u64 = 3;
const SETTLE: Duration = Duration::from_mins(1);

/// The event type, key and number of each handled message.
type Calls = Arc<Mutex<Vec<(&'static str, u64, u64)>>>;

struct Shop {
    database: Database,
    broker: Arc<dyn Broker>,
    subscription: Subscription,
    calls: Calls,
    published: Vec<(&'static str, u64, u64)>,
    random: DefaultHasher,
}

impl Shop {
    async fn new(seed: u64) -> Self {
        let subscription = Subscription::new("billing", "orders").unwrap();
        let broker = crate::new_broker();
        broker.declare(&subscription).await.unwrap();
        let mut random = DefaultHasher::new();
        seed.hash(&mut random);
        let database = Database::new(now_utc());
        Self { database, broker, subscription, calls: Calls::default(), published: Vec::new(), random }
    }

    fn random(&mut self, below: u64) -> u64 {
        below.hash(&mut self.random);
        self.random.finish() % below
    }

    async fn try_start(&self, database: &Database, types: &[&'static str]) -> Result<Running, ConsumerError> {
        let mut router = Router::new().ignore_others();
        for &event_type in types {
            let calls = Arc::clone(&self.calls);
            let handler = handler_fn(move |_: &mut AnySession, message| {
                let number = |bytes: Option<&[u8]>| str::from_utf8(bytes.unwrap()).unwrap().parse().unwrap();
                calls.lock().push((
                    event_type,
                    number(message.key.as_deref()),
                    number(message.id.as_deref()),
                ));
                Box::pin(async { Ok(Handled::Applied) })
            });
            router = router.on_type(event_type, handler);
        }
        let consumer = Consumer::new(AnyStore::full(database.connect(8)), router);
        consumer.start(Arc::clone(&self.broker), self.subscription.clone()).await
    }

    async fn start(&self, has_route: bool) -> Running {
        let types: &[_] = if has_route { &["placed", "refunded"] } else { &["placed"] };
        self.try_start(&self.database, types).await.unwrap()
    }

    async fn publish_some(&mut self) {
        let publisher = self.broker.publisher().await.unwrap();
        for _ in 0..=self.random(8) {
            let event_type = if self.random(2) == 0 { "placed" } else { "refunded" };
            let key = self.random(KEYS);
            let number = self.published.len() as u64;
            let message =
                Message::new("").with_id(number.to_string()).with_key(key.to_string()).with_type(event_type);
            publisher
                .publish(Outgoing::new(Destination::new("").with_routing_key("orders"), message))
                .await
                .unwrap();
            self.published.push((event_type, key, number));
            sleep(Duration::from_millis(self.random(2000))).await;
        }
    }

    /// Compares the calls of these types with their messages, in each key's order.
    fn assert_handled(&self, types: &[&str], seed: u64) {
        let by_key = |all: &[(&str, u64, u64)]| {
            let mut numbers = BTreeMap::<_, Vec<_>>::new();
            for (_, key, number) in all.iter().filter(|(event_type, ..)| types.contains(event_type)) {
                numbers.entry(*key).or_default().push(*number);
            }
            numbers
        };
        assert_eq!(by_key(&self.calls.lock()), by_key(&self.published), "{types:?} of seed {seed}");
    }
}

async fn stop(instance: Running) {
    instance.until(async {}).await.unwrap();
}

async fn rolling_deploy_handles_a_new_type_once_and_in_each_keys_order(_: &Database, _: &ModelStore) {
    for seed in 0..SEEDS {
        let mut shop = Shop::new(seed).await;
        let mut instances = Vec::new();
        for old in [shop.start(false).await, shop.start(false).await] {
            instances.push(shop.start(true).await);
            shop.publish_some().await;
            stop(old).await;
            shop.publish_some().await;
        }
        sleep(SETTLE).await;
        shop.assert_handled(&["placed", "refunded"], seed);
        for instance in instances {
            stop(instance).await;
        }
    }
}

async fn rollbacks_block_no_key_and_lose_no_message_of_the_new_type(_: &Database, _: &ModelStore) {
    for seed in 0..SEEDS {
        let mut shop = Shop::new(seed).await;
        let mut instance = shop.start(true).await;
        for has_route in [false, true, false, true] {
            shop.publish_some().await;
            let next = shop.start(has_route).await;
            shop.publish_some().await;
            stop(std::mem::replace(&mut instance, next)).await;
            shop.publish_some().await;
            sleep(SETTLE / 2).await;
            shop.assert_handled(&["placed"], seed);
        }
        shop.assert_handled(&["refunded"], seed);
        assert_eq!(shop.database.stored_messages().len(), 0);
        stop(instance).await;
    }
}

async fn instance_of_another_database_is_refused_only_while_one_runs(other: &Database, store: &ModelStore) {
    let mut shop = Shop::new(0).await;
    let instance = shop.start(true).await;
    let error = shop.try_start(other, &[]).await.unwrap_err();
    assert!(!error.is_retryable() && chain(&error).contains("set allow_other_readers"), "{error:?}");
    assert_eq!(store.consumer_control().deployments().await.unwrap(), []);

    shop.subscription.allows_other_readers = true;
    stop(shop.try_start(other, &[]).await.unwrap()).await;
    shop.subscription.allows_other_readers = false;
    // Its database has recorded it now, which does not make it the only one.
    shop.try_start(other, &[]).await.unwrap_err();
    stop(instance).await;
    stop(shop.try_start(other, &[]).await.unwrap()).await;
}

async fn restored_database_needs_no_confirmation_beside_running_instances(_: &Database, _: &ModelStore) {
    let mut shop = Shop::new(0).await;
    let running = shop.start(true).await;
    sleep(Duration::from_secs(1)).await;
    // The backup is from before that instance's start.
    let control = shop.database.connect(1).consumer_control();
    control.forget_source(&shop.subscription.consumer, "orders").await.unwrap();
    control.forget_deployment(&control.deployments().await.unwrap()[0]).await.unwrap();
    let added = shop.start(true).await;
    shop.publish_some().await;
    sleep(SETTLE).await;
    shop.assert_handled(&["placed", "refunded"], 0);
    tokio::join!(stop(running), stop(added));
}
