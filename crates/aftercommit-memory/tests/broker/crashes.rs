//! Crashes a minimal consumer before and after every broker call, and checks that each id is applied once or
//! dead-lettered, and that nothing is lost.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use aftercommit_conformance::driver::faults::{Fault, FaultyBroker, Script, Seam, Side};
use aftercommit_core::driver::Diagnostics;
use aftercommit_core::{Broker, FailureClass, PublishError, Subscription};
use aftercommit_memory::MemoryBroker;
use aftercommit_memory::driver::{Activity, Change, Loss, QueueKind};

use crate::support::{ack, id, order, publish};

const MESSAGES: usize = 4;
const POISON_ID: &str = "2";

type Applied = Arc<Mutex<BTreeSet<String>>>;

fn subscription() -> Subscription {
    Subscription::new("billing", "orders").unwrap().failures_at_broker().with_prefetch(2).unwrap()
}

async fn server() -> MemoryBroker {
    let server = MemoryBroker::new();
    server.declare(&subscription()).await.unwrap();
    publish(&server, (0..MESSAGES).map(|number| order(&number.to_string()))).await;
    server
}

/// Consumes until the queue is empty, or until an injected fault ends it as an error.
async fn consume(broker: &dyn Broker, server: &MemoryBroker, applied: &Applied) -> Option<()> {
    let mut source = broker.source(&subscription()).await.unwrap();
    let publisher = broker.publisher().await.unwrap();
    while server.depth("orders").unwrap().total() > 0 {
        for delivery in source.recv(1).await.ok()? {
            let id = id(&delivery.message).to_owned();
            if id == POISON_ID {
                let consumer = subscription().consumer;
                let dead_letter = Diagnostics::new(consumer, FailureClass::Poison, "bad")
                    .dead_letter(&delivery.message, broker.dead_letter(&subscription()));
                publisher.publish(dead_letter).await.ok()?;
            } else {
                applied.lock().unwrap().insert(id);
            }
            ack(delivery).await.ok()?;
        }
    }
    source.close().await.ok()
}

fn assert_nothing_lost(server: &MemoryBroker, applied: &Applied) {
    let expected: BTreeSet<_> = ["0", "1", "3"].map(str::to_owned).into();
    assert_eq!(*applied.lock().unwrap(), expected);
    assert_eq!(server.depth("orders").unwrap().total(), 0);
    let copies = server.depth("orders.billing.dead").unwrap().total();
    assert!((1..=2).contains(&copies), "{copies} copies of one dead letter");
}

/// Runs a consumer with a fault, then a new one that finishes the work.
async fn run_with(number: usize, fault: Fault) {
    let (server, applied) = (server().await, Applied::default());
    let script = Script::record().with(number, fault);
    let process = server.connect();
    let broker = FaultyBroker::new(Arc::new(process.clone()), script.clone());
    tokio::select! {
        _ = consume(&broker, &server, &applied) => assert_ne!(fault, Fault::Crash, "point {number} was not reached"),
        point = script.crashed() => assert_eq!(point.number, number),
    }
    process.abandon();
    consume(&server.connect(), &server, &applied).await.unwrap();
    assert_nothing_lost(&server, &applied);
}

async fn trace() -> Vec<aftercommit_conformance::driver::faults::Point> {
    let (server, applied, script) = (server().await, Applied::default(), Script::record());
    let broker = FaultyBroker::new(Arc::new(server.connect()), script.clone());
    consume(&broker, &server, &applied).await.unwrap();
    assert_nothing_lost(&server, &applied);
    script.trace()
}

#[tokio::test(start_paused = true)]
async fn fault_free_run_records_every_call() {
    let seams: Vec<_> = trace().await.iter().map(|point| (point.seam, point.side)).collect();
    let call = |seam| [(seam, Side::Before), (seam, Side::After)];
    let good = [call(Seam::Recv), call(Seam::Ack)].concat();
    let bad = [call(Seam::Recv), call(Seam::Publish), call(Seam::Ack)].concat();
    let expected = [good.clone(), good.clone(), bad, good, call(Seam::Close).to_vec()].concat();
    assert_eq!(seams, expected);
}

#[tokio::test(start_paused = true)]
async fn fault_at_any_point_loses_no_message() {
    for point in trace().await {
        for fault in [Fault::Crash, Fault::Fail, Fault::LoseAnswer] {
            run_with(point.number, fault).await;
        }
    }
}

/// That it is also confirmed first follows from the order of calls in [`fault_free_run_records_every_call`].
#[tokio::test(start_paused = true)]
async fn dead_letter_is_stored_before_its_original_is_settled() {
    let server = server().await;
    let (sender, changes) = std::sync::mpsc::channel();
    server.observe(move |activity| {
        if let Activity::Message { change: change @ (Change::Stored | Change::Removed), entry, .. } = activity
            && id(&entry.message) == POISON_ID
        {
            sender.send((*change, entry.kind)).unwrap();
        }
    });
    consume(&server.connect(), &server, &Applied::default()).await.unwrap();
    let changes: Vec<_> = changes.try_iter().collect();
    assert_eq!(changes, [(Change::Stored, QueueKind::DeadLetters), (Change::Removed, QueueKind::Source)]);
}

#[tokio::test(start_paused = true)]
async fn publish_with_a_lost_confirmation_is_still_stored() {
    let server = server().await;
    server.lose_next(Loss::PublishConfirmation);
    let publisher = server.publisher().await.unwrap();
    let result = publisher.publish(order("x")).await;
    assert!(matches!(result, Err(PublishError::Unknown { .. })), "{result:?}");
    publisher.publish(order("x")).await.unwrap();
    assert_eq!(server.depth("orders").unwrap().ready, MESSAGES + 2);
}

#[tokio::test(start_paused = true)]
async fn abandoned_connection_cannot_receive_ack_or_publish() {
    let server = server().await;
    let process = server.connect();
    let publisher = process.publisher().await.unwrap();
    let mut source = process.source(&subscription()).await.unwrap();
    let delivery = source.recv(1).await.unwrap().into_iter().next().unwrap();
    process.abandon();
    assert!(source.recv(1).await.is_err());
    assert!(delivery.is_lost());
    assert!(ack(delivery).await.is_err());
    assert!(publisher.publish(order("x")).await.is_err());
    assert_eq!(server.depth("orders").unwrap().ready, MESSAGES);
}
