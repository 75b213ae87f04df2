use aftercommit_core::{Destination, Subscription};
use aftercommit_end_to_end::products::{self, Product};
use serde_json::json;
use test_servers::services::pulsar::Operator;

use super::fixture::{database, event, tear_down, test_relay};

async fn operate(act: impl FnOnce(&Operator) -> test_servers::Result<()> + Send + 'static) {
    let acting = tokio::task::spawn_blocking(move || act(&test_servers::services::pulsar::operator()?));
    acting.await.unwrap().unwrap_or_else(|error| {
        panic!("{error}\nThe tests need Pulsar: start it with `cargo xtask services up pulsar`")
    });
}

/// Events for a topic that enforces a schema are retried with the error recorded, while others are published. Once
/// enforcement is off, the same relay publishes them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn event_rejected_by_a_schema_is_retried_until_enforcement_ends() {
    let db = database("schema").await;
    let namespace = format!("public/{}", db.schema());
    let (typed, plain) = (format!("{namespace}/typed"), db.schema().to_owned());
    let (name, topics) = (namespace.clone(), [typed.clone(), plain.clone()]);
    operate(move |operator| {
        operator.create_namespace(&name)?;
        operator.set_on_namespace(&name, "schemaValidationEnforced", &json!(true))?;
        topics.iter().try_for_each(|topic| operator.create_topic(topic, None))?;
        operator.upload_schema(&topics[0], &json!({"type": "STRING", "schema": "", "properties": {}}))
    })
    .await;
    let broker = products::connect(&Product::Pulsar.url("")).await.unwrap();
    for topic in [&typed, &plain] {
        broker.declare(&Subscription::new("reader", topic).unwrap()).await.unwrap();
    }
    let relay = test_relay(db.inbox().outbox()).attempts(u32::MAX).start(broker).await.unwrap();
    db.append(&[
        event(&Destination::new(&typed), "typed"),
        event(&Destination::new(&plain), "plain-1"),
        event(&Destination::new(&plain), "plain-2"),
    ])
    .await;
    db.wait_for_events(2, "status = 'published' AND attempts = 0").await;
    db.wait_for_events(1, "event_id = 'typed' AND attempts > 1 AND last_error LIKE '%schema%'").await;

    let name = namespace.clone();
    operate(move |operator| operator.set_on_namespace(&name, "schemaValidationEnforced", &json!(false)))
        .await;
    db.wait_for_events(3, "status = 'published'").await;
    tear_down([relay], &db).await;
    operate(move |operator| {
        operator.delete_namespace(&namespace)?;
        operator.delete_topic(&plain)
    })
    .await;
}
