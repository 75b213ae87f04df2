//! A message that may kill the process waits for dead letters in flight, which a crash would store twice.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::core::MessageId;
use aftercommit::inbox::InboxStore;
use aftercommit::inbox::driver::Session;
use aftercommit::memory::Time;
use aftercommit::sql::{SqliteInbox, SqliteInboxOptions, sqlx};
use aftercommit::{Broker, Consumer, Destination, Handled, Message, Outgoing, handler_fn};
use aftercommit_conformance::driver::bare;
use aftercommit_conformance::driver::faults::{Fault, FaultyBroker, Script, Seam, Side};
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use crate::fixture::{DEAD, QUEUE, broker, content, ids, subscription};

#[tokio::test]
async fn isolated_message_waits_a_bounded_time_for_a_dead_letter_in_flight() {
    let (folder, broker, subscription) = (TempDir::new().unwrap(), broker(Time::Real).await, subscription());
    let inbox =
        SqliteInbox::open(folder.path().join("inbox.db"), SqliteInboxOptions::default()).await.unwrap();
    inbox.migrate().await.unwrap();
    let (publisher, mut session) = (broker.publisher().await.unwrap(), inbox.open().await.unwrap());
    for (id, starts) in [("crashing", subscription.retry.starts()), ("suspect", 1)] {
        let to = Destination::new("").with_routing_key(QUEUE);
        publisher.publish(Outgoing::new(to, Message::new("").with_id(id))).await.unwrap();
        for _ in 0..starts {
            session.record_start(&subscription.consumer, &MessageId::new(id).unwrap()).await.unwrap();
        }
    }
    drop(session);
    // Delivered once, so that both count as redelivered.
    content(&broker, QUEUE).await;

    let (called, mut calls) = mpsc::unbounded_channel();
    let handler = handler_fn(move |_: &mut sqlx::SqliteConnection, _: &Message| {
        called.send(Instant::now()).unwrap();
        Box::pin(async { Ok(Handled::Applied) })
    });
    let script = Script::record().at(Seam::Publish, Side::Before, 0, Fault::Delay);
    let slow = Arc::new(FaultyBroker::new(Arc::new(broker.connect()), script.clone()));
    let started = Instant::now();
    let running = bare(Consumer::new(inbox, handler)).lanes(1).start(slow, subscription).await.unwrap();
    let called = timeout(Duration::from_secs(60), calls.recv()).await.unwrap().unwrap();
    assert!(script.has_fired() && called - started >= Duration::from_secs(1), "{:?}", called - started);
    script.release();
    running.until(async {}).await.unwrap();
    assert_eq!(ids(&broker, DEAD).await, ["crashing"]);
}
