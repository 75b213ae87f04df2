use std::sync::{Arc, Mutex};

use aftercommit_core::{Destination, Message};
use aftercommit_end_to_end::queue::Queue;
use aftercommit_outbox::Event;

use super::fixture::{config, database, event, events, tear_down, test_relay};

const LARGEST: usize = 2000;

/// Permanent errors fail an event at once, retryable ones after its attempts. Failed events are not claimed again until
/// the documented statement requeues them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unpublishable_events_fail_without_affecting_others() {
    let db = database("unsendable").await;
    let queue = Queue::shared(db.schema()).await;
    let exchange = format!("{}.events", db.schema());
    let large = Message::new(vec![b'x'; LARGEST + 1]).with_id("large");
    let mut all = vec![
        event(&Destination::new(&exchange).with_routing_key("key"), "missing"),
        Event::new(queue.destination(), large).unwrap(),
        event(&Destination::new("").with_routing_key("k".repeat(300)), "long"),
    ];
    all.extend(events(&queue.destination(), 997));
    db.append(&all).await;

    let url = test_servers::services::rabbitmq::url().unwrap();
    let config = config(&url).with_max_message_size(LARGEST).unwrap();
    let reported = Arc::new(Mutex::new(Vec::new()));
    let report = Arc::clone(&reported);
    let relay = test_relay(db.inbox().outbox())
        .attempts(3)
        .on_failed(move |failed| report.lock().unwrap().push(failed.event_id.clone()))
        .start(aftercommit_rabbitmq::connect(config).await.unwrap())
        .await
        .unwrap();
    db.wait_for_events(997, "status = 'published' AND attempts = 0").await;
    let failed = "status = 'failed' AND last_error <> '' AND claims < 10";
    db.wait_for_events(1, &format!("{failed} AND event_id = 'missing' AND attempts = 3")).await;
    db.wait_for_events(2, &format!("{failed} AND event_id IN ('large', 'long') AND attempts = 1")).await;

    queue.broker.declare(&queue.subscription.clone().with_binding(exchange, "key")).await.unwrap();
    let requeue = "UPDATE outbox_events SET status = 'pending', attempts = 0, next_attempt_at = now() WHERE status = 'failed'";
    db.run(requeue).await;
    db.wait_for_events(998, "status = 'published'").await;
    db.wait_for_events(2, "status = 'failed'").await;
    tear_down([relay], &db).await;
    let mut reported = reported.lock().unwrap().clone();
    reported.sort();
    assert_eq!(reported, ["large", "large", "long", "long", "missing"]);
}
