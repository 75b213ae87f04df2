//! Consumers with failures in the database, as users whom the broker allows only to read the source.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_conformance::driver::faults::{Fault, FaultyHandler, Script, Seam, Side};
use aftercommit_conformance::driver::inbox::{Effect, InboxFixture as _, InboxSandbox};
use aftercommit_conformance::trial::Trial;
use aftercommit_core::{
    BoxError, Broker, BrokerError, Destination, Failure, Message, Outgoing, RetryPolicy, Subscription,
};
use aftercommit_end_to_end::inbox_fixtures::PostgresInboxFixture;
use aftercommit_end_to_end::node;
use aftercommit_end_to_end::products::connect;
use aftercommit_end_to_end::until::{TIMEOUT, until};
use aftercommit_inbox::dead_letters::{Bulk, DeadLetterFilter, Query, StoredFailures};
use aftercommit_inbox::{Consumer, Handled, Handler};
use aftercommit_sql::PgInbox;
use async_trait::async_trait;
use serde_json::json;
use sqlx::postgres::PgConnection;
use test_servers::services::kafka::{Node, NodeOptions, Security, User};
use tokio::task::block_in_place;

use crate::support::{DEADLINE, trial};

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial("kafka::read_and_describe_suffice_to_retry_dead_letter_and_replay", DEADLINE, kafka),
        trial("rabbitmq::messages_near_the_delivery_limit_are_stored", DEADLINE, rabbitmq),
    ]
}

/// `flaky` fails once, and `broken` until it is fixed.
#[derive(Clone)]
struct Orders {
    database: Arc<dyn InboxSandbox<PgInbox>>,
    flaky_calls: Arc<AtomicUsize>,
    is_fixed: Arc<AtomicBool>,
}

#[async_trait]
impl Handler<PgInbox> for Orders {
    async fn handle(&self, db: &mut PgConnection, message: &Message) -> Result<Handled, Failure> {
        let id = message.id.as_deref().unwrap_or_default();
        self.database
            .record(db, &Effect { consumer: "billing".into(), id: id.to_vec(), note: String::new() })
            .await?;
        match id {
            b"flaky" if self.flaky_calls.fetch_add(1, Ordering::SeqCst) == 0 => {
                Err(Failure::transient("503"))
            }
            b"broken" if !self.is_fixed.load(Ordering::SeqCst) => Err(Failure::transient("500")),
            _ => Ok(Handled::Applied),
        }
    }
}

impl Orders {
    async fn new() -> Result<Self, BoxError> {
        Ok(Self {
            database: PostgresInboxFixture::Sqlx.open("read_only").await?,
            flaky_calls: Arc::default(),
            is_fixed: Arc::default(),
        })
    }

    async fn until_applied(&self, ids: &[&str]) {
        until("the effects", TIMEOUT, || async {
            let effects = self.database.effects().await.unwrap();
            let found = Vec::from_iter(effects.iter().map(|effect| String::from_utf8_lossy(&effect.id)));
            (found == ids).then_some(()).ok_or(format!("{found:?}"))
        })
        .await;
    }
}

fn subscription() -> Result<Subscription, BoxError> {
    let retry = RetryPolicy::new([Duration::from_millis(200); 2])?.blocking_keys();
    Ok(Subscription::new("billing", "orders")?.unordered().with_retry(retry))
}

async fn publish(broker: &dyn Broker, to: &Destination, ids: &[&'static str]) -> Result<(), BoxError> {
    let publisher = broker.publisher().await?;
    for &id in ids {
        publisher.publish(Outgoing::new(to.clone(), Message::new(id).with_id(id).with_key("key"))).await?;
    }
    Ok(())
}

fn kafka_with_a_reader() -> test_servers::Result<Node> {
    let node = Node::start(NodeOptions {
        extra_config: "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
            super.users=User:ANONYMOUS;User:admin\n",
        secured: &[Security::Sasl],
        users: &[User { name: "reader", password: "reader" }],
        ..NodeOptions::default()
    })?;
    let acl = "--add --allow-principal User:reader --operation Read --operation Describe --topic orders --group orders.billing";
    let arguments = format!("--bootstrap-server {} --force {acl}", node.bootstrap());
    node.tool("org.apache.kafka.tools.AclCommand", &Vec::from_iter(arguments.split(' ')))?;
    Ok(node)
}

async fn kafka() -> Result<(), BoxError> {
    let node = block_in_place(kafka_with_a_reader)?;
    let (subscription, to, orders) = (subscription()?, Destination::new("orders"), Orders::new().await?);
    let owner = connect(&format!("kafka://{}", node.bootstrap())).await?;
    owner.declare(&subscription).await?;
    publish(&*owner, &to, &["flaky", "broken", "healthy"]).await?;
    let reader = connect(&format!(
        "kafka://reader:reader@{}?security.protocol=sasl_plaintext",
        node.secured(Security::Sasl).unwrap()
    ))
    .await?;
    let denied = reader.declare(&Subscription::new("billing", "orders")?.failures_at_broker()).await;
    assert!(matches!(denied, Err(BrokerError::Denied { .. })), "{denied:?}");

    reader.declare(&subscription).await?;
    assert_eq!(reader.lag(&subscription).await?, Some(3));
    let consumer = bare(Consumer::new(orders.database.store().await?, orders.clone())).max_batch(1);
    let running = consumer.start(Arc::clone(&reader), subscription.clone()).await?;
    orders.until_applied(&["flaky", "healthy"]).await;
    assert_eq!(orders.database.dead_letters().await?.len(), 1);
    orders.is_fixed.store(true, Ordering::SeqCst);
    let failures = StoredFailures::new(&orders.database.store().await?)?;
    let (all, bulk) =
        (Query::new(DeadLetterFilter::new()).consumer("billing"), Bulk::replay().force_overtaken(true));
    let replay = || failures.run(&all, &bulk, |_, _, _| {});
    tokio::try_join!(replay(), replay())?;
    orders.until_applied(&["flaky", "healthy", "broken"]).await;
    assert_eq!(running.health().not_ready(), []);
    running.until(async {}).await?;
    assert_eq!(orders.database.effects().await?.len(), 3);
    assert_eq!((orders.database.waiting().await?, orders.database.dead_letters().await?.len()), (0, 0));
    assert_eq!(reader.lag(&subscription).await?, Some(0));
    orders.database.tear_down().await
}

/// No handler finishes before the queue is empty, so further restarts cannot cost a message.
async fn rabbitmq() -> Result<(), BoxError> {
    const IDS: [&str; 3] = ["one", "two", "three"];
    let (node, subscription) = (node::rabbitmq("").await, subscription()?);
    node.call(|node| {
        let operator = node.operator();
        operator.create_queue("orders", &json!({ "x-queue-type": "quorum", "x-delivery-limit": 5 }))?;
        operator.put("users/reader", &json!({ "password": "reader", "tags": "" }))?;
        operator.put("permissions/%2f/reader", &json!({ "configure": "", "read": "^orders$", "write": "" }))
    })
    .await;
    let owner = connect(&node.amqp_url()).await?;
    let reader =
        connect(&format!("amqp://reader:reader@127.0.0.1:{}/%2f?assume_delivery_limit=5", node.amqp_port()))
            .await?;
    // The first delivery that is stored, and the last one that the broker makes, whose copy is denied.
    for restarts in [2, 5] {
        publish(&*owner, &Destination::new("").with_routing_key("orders"), &IDS).await?;
        for _ in 0..restarts {
            let mut source = reader.source(&subscription).await?;
            for _ in IDS {
                drop(source.recv(1).await?);
            }
            source.close().await?;
        }
        let (orders, script) =
            (Orders::new().await?, Script::record().at(Seam::Handle, Side::Before, 0, Fault::Delay));
        let consumer = bare(Consumer::new(
            orders.database.store().await?,
            FaultyHandler::new(orders.clone(), script.clone()),
        ));
        let running = consumer.start(Arc::clone(&reader), subscription.clone()).await?;
        node.wait_until_empty("orders").await;
        assert_eq!(orders.database.waiting().await?, 3);
        script.release();
        orders.until_applied(&IDS).await;
        running.until(async {}).await?;
        assert_eq!(orders.database.failures().await?, 0);
        orders.database.tear_down().await?;
    }
    Ok(())
}
