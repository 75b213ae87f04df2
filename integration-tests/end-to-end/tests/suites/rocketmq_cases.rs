//! Handlers that outlast RocketMQ's invisible time, and the classic clients' batches, on the shared server with its default settings.

mod batches;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::proxy::Proxy;
use aftercommit_conformance::trial::Trial;
use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::driver::envelope;
use aftercommit_core::{BoxError, Broker, Destination, Message, RetryPolicy, Subscription};
use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::products::{self, Product};
use aftercommit_end_to_end::test_consumer::{self, Step, TestHandler, outcomes, settlements};
use aftercommit_end_to_end::unique_suffix;
use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use aftercommit_inbox::Running;
use tokio::sync::Semaphore;

use crate::support::{DEADLINE, TestResult, trial};

const ID: &str = "evt-1";

pub(crate) fn trials() -> Vec<Trial> {
    let mut trials = vec![
        trial("slow_handler_runs_once_while_its_message_is_renewed", DEADLINE, renewed),
        trial("handler_that_loses_its_message_has_one_effect", DEADLINE, expired),
        trial("id_is_the_same_in_every_retry_and_the_dead_letter", DEADLINE, retried),
        trial("only_a_new_consumer_is_refused_without_a_name_server", DEADLINE, without_name_server),
    ];
    trials.extend(batches::trials());
    trials
}

/// A proxy for the shared server.
fn proxy() -> Result<Proxy, BoxError> {
    let url = Product::RocketMq.url("");
    let address = url.trim_start_matches("rocketmq://").split('?').next().unwrap_or_default();
    Ok(Proxy::start(address.parse()?)?)
}

/// Connects with the shortest invisible time, and without a name server.
async fn connect_through(proxy: &Proxy) -> Result<Arc<dyn Broker>, BoxError> {
    let url = format!("rocketmq://{}?invisible_time=10000&accept_start_position=true", proxy.addr());
    Ok(products::connect(&url).await?)
}

/// A subscription with one message.
struct Setup {
    /// Between the consumers and the server.
    proxy: Proxy,
    broker: Arc<dyn Broker>,
    subscription: Subscription,
    database: Database,
}

impl Setup {
    async fn new(retry: RetryPolicy) -> Result<Self, BoxError> {
        let url = Product::RocketMq.url("");
        let name = format!("renewal-{}", unique_suffix());
        let subscription = Subscription::new(&name, &name)?.failures_at_broker().with_retry(retry);
        let broker = products::connect(&url).await?;
        broker.declare(&subscription).await?;
        products::publish(
            &*broker.publisher().await?,
            &Destination::new(name),
            [Message::new("x").with_id(ID)],
        )
        .await;
        Ok(Self { proxy: proxy()?, broker, subscription, database: test_consumer::database().await? })
    }

    async fn start(&self, handler: &TestHandler) -> Result<Running, BoxError> {
        let broker = connect_through(&self.proxy).await?;
        Ok(handler.consumer(&self.database).start(broker, self.subscription.clone()).await?)
    }

    async fn until_settled(&self, result: &str) {
        let name = self.subscription.consumer.as_str();
        until_true(&format!("a {result} settlement"), TIMEOUT, || settlements(name, result) > 0).await;
    }

    async fn has_one_effect(self) {
        self.database.expect_one_effect_each(&[ID.to_owned()], TIMEOUT).await;
        self.database.assert_no_failed_attempts().await;
        self.database.drop_schema().await;
    }
}

/// A second consumer would receive the message if a renewal were missed.
async fn renewed() -> TestResult {
    let setup = Setup::new(RetryPolicy::default()).await?;
    let handler = TestHandler::new(|_| Step::Slow(Duration::from_secs(25)));
    let (first, second) = (setup.start(&handler).await?, setup.start(&handler).await?);
    setup.until_settled("confirmed").await;
    tokio::try_join!(test_consumer::shut_down(first), test_consumer::shut_down(second))?;
    assert_eq!((handler.count(), outcomes(setup.subscription.consumer.as_str(), "duplicate")), (1, 0));
    // An acknowledgement with an outdated handle is confirmed too, but the message returns after the invisible time.
    let mut source = setup.broker.source(&setup.subscription).await?;
    assert!(
        tokio::time::timeout(Duration::from_secs(16), source.recv(1)).await.is_err(),
        "it was redelivered"
    );
    setup.has_one_effect().await;
    Ok(())
}

/// Renewals fail until the broker has made the message visible again. The first handler commits only then.
async fn expired() -> TestResult {
    let setup = Setup::new(RetryPolicy::default()).await?;
    let permits = Arc::new(Semaphore::new(0));
    let handler = TestHandler::new({
        let permits = Arc::clone(&permits);
        move |_| Step::Wait(Arc::clone(&permits))
    });
    let running = setup.start(&handler).await?;
    handler.until_called_for(ID).await;
    setup.proxy.refuse();
    setup.proxy.cut();
    let mut observer = setup.broker.source(&setup.subscription).await?;
    drop(observer.recv(1).await?);
    observer.close().await?;
    permits.add_permits(1);
    setup.until_settled("lost").await;
    setup.proxy.accept()?;
    setup.until_settled("confirmed").await;
    test_consumer::shut_down(running).await?;
    assert_eq!((handler.count(), outcomes(setup.subscription.consumer.as_str(), "duplicate")), (1, 1));
    setup.has_one_effect().await;
    Ok(())
}

async fn without_name_server() -> TestResult {
    let (setup, handler) = (Setup::new(RetryPolicy::default()).await?, TestHandler::new(|_| Step::Apply));
    let broker = products::connect(&format!("rocketmq://{}", setup.proxy.addr())).await?;
    let start = || handler.consumer(&setup.database).start(Arc::clone(&broker), setup.subscription.clone());
    let refusal = aftercommit_core::driver::chain(&start().await.expect_err("a new consumer is refused"));
    assert!(refusal.contains("accept_start_position"), "{refusal}");
    let first = setup.start(&handler).await?;
    setup.until_settled("confirmed").await;
    tokio::try_join!(test_consumer::shut_down(first), test_consumer::shut_down(start().await?))?;
    setup.has_one_effect().await;
    Ok(())
}

async fn retried() -> TestResult {
    let setup =
        Setup::new(RetryPolicy::new([Duration::from_secs(1); 3])?.with_max_local_delay(Duration::ZERO))
            .await?;
    let handler = TestHandler::new(|_| Step::Fail);
    let running = setup.start(&handler).await?;
    until_true("the dead letter", TIMEOUT, || outcomes(setup.subscription.consumer.as_str(), "parked") == 1)
        .await;
    test_consumer::shut_down(running).await?;
    assert_eq!(handler.seen().iter().map(test_consumer::id).collect::<Vec<_>>(), [ID; 4]);
    let dead_letter =
        setup.broker.dead_letters(&setup.subscription).await?.recv(1).await?.into_vec().remove(0);
    assert_eq!(test_consumer::id(&dead_letter.message), ID);
    assert_eq!(envelope::text(&dead_letter.message.headers, header::MESSAGE_ID).as_deref(), Some(ID));
    setup.database.drop_schema().await;
    Ok(())
}
