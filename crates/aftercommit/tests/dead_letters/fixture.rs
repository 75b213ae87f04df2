//! A consumer's queue, and its dead letters.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aftercommit::core::RetryPolicy;
use aftercommit::core::driver::Diagnostics;
use aftercommit::core::driver::dead_letter::ordering_key;
use aftercommit::inbox::dead_letters::{Bulk, DeadLetter, DeadLetterFilter, Outcome};
use aftercommit::inbox::driver::dead_letters::End;
use aftercommit::memory::{MemoryBroker, Settings, Time};
use aftercommit::{Broker, DeadLetters, Destination, FailureClass, Message, Outgoing, Subscription};
use tokio::sync::mpsc;

pub(crate) const QUEUE: &str = "orders";
pub(crate) const DEAD: &str = "orders.billing.dead";

pub(crate) fn subscription() -> Subscription {
    // The default policy would need a retry tier, which these tests do not use.
    Subscription::new("billing", QUEUE)
        .unwrap()
        .failures_at_broker()
        .with_retry(RetryPolicy::new([]).unwrap())
}

pub(crate) async fn broker(time: Time) -> MemoryBroker {
    let broker = MemoryBroker::with_settings(Settings { time, ..Settings::default() });
    broker.declare(&subscription().with_binding("events", "#")).await.unwrap();
    broker
}

pub(crate) fn dead_letters(broker: &MemoryBroker) -> DeadLetters {
    DeadLetters::new(Arc::new(broker.connect()), subscription())
}

/// A message whose key is the first character of its id. A derived key is not the message's own.
pub(crate) fn keyed(id: &'static str, is_derived: bool) -> Message {
    let mut message = Message::new("{}").with_id(id);
    if !is_derived {
        return message.with_key(&id[..1]);
    }
    ordering_key::record(&mut message.headers, &id.as_bytes()[..1]);
    message
}

/// The dead letter of a message that failed this long ago.
pub(crate) fn dead_letter_of(message: &Message, class: FailureClass, ago: Duration) -> Outgoing {
    let mut diagnostics = Diagnostics::new(subscription().consumer, class, "broken");
    let id = message.id.as_deref().map(|id| String::from_utf8_lossy(id).into_owned());
    diagnostics.message_id = id;
    diagnostics.ordering_key = ordering_key::recorded(&message.headers);
    let at = SystemTime::now() - ago;
    (diagnostics.first_failed_at, diagnostics.last_failed_at) = (Some(at.into()), Some(at.into()));
    diagnostics.dead_letter(message, Destination::new("").with_routing_key(DEAD))
}

pub(crate) async fn dead_letter(broker: &dyn Broker, message: &Message, class: FailureClass) {
    let outgoing = dead_letter_of(message, class, Duration::from_secs(60));
    broker.publisher().await.unwrap().publish(outgoing).await.unwrap();
}

/// Dead letters with these ids, of class invariant if the id contains `keep` and poison otherwise.
pub(crate) async fn dead_letter_all(broker: &dyn Broker, ids: &[&str]) {
    for id in ids {
        let class = if id.starts_with("keep") { FailureClass::Invariant } else { FailureClass::Poison };
        dead_letter(broker, &Message::new(format!("body of {id}")).with_id((*id).to_owned()), class).await;
    }
}

/// Reads a queue without removing anything.
pub(crate) async fn content(broker: &MemoryBroker, queue: &str) -> Vec<Arc<Message>> {
    let depth = broker.depth(queue).unwrap();
    assert_eq!(depth.unsettled, 0, "{queue} has unsettled deliveries");
    let mut source =
        broker.source(&Subscription::new("reader", queue).unwrap().failures_at_broker()).await.unwrap();
    let mut found = Vec::new();
    while found.len() < depth.total() {
        found.extend(
            source.recv(100).await.unwrap().into_iter().map(|delivery| Arc::clone(&delivery.message)),
        );
    }
    source.close().await.unwrap();
    found
}

/// The ids in a queue, sorted.
pub(crate) async fn ids(broker: &MemoryBroker, queue: &str) -> Vec<String> {
    let content = content(broker, queue).await;
    let id = |message: &Arc<Message>| String::from_utf8_lossy(message.id.as_deref().unwrap()).into_owned();
    let mut ids: Vec<_> = content.iter().map(id).collect();
    ids.sort_unstable();
    ids
}

/// The ids that a dry run selects, and why it ends.
pub(crate) async fn dry_run(
    dead_letters: &DeadLetters,
    filter: &DeadLetterFilter,
) -> (Vec<String>, Option<End>) {
    let mut ids = Vec::new();
    let record =
        |dead_letter: &DeadLetter, _, _: &_| ids.push(dead_letter.message_id.as_ref().unwrap().to_string());
    let summary =
        dead_letters.run(filter, &Bulk::replay().force_overtaken(true).dry_run(true), record).await.unwrap();
    (ids, summary.end)
}

/// A replay in batches of one, a second apart.
pub(crate) fn one_at_a_time() -> Bulk {
    Bulk::replay().force_overtaken(true).rate(NonZeroU32::MIN)
}

/// Replays one dead letter at a time, and runs `after_replay` before the next. Returns the outcomes.
pub(crate) async fn replay_each(
    dead_letters: &DeadLetters,
    filter: &DeadLetterFilter,
    after_replay: impl AsyncFn(DeadLetter),
) -> Vec<Outcome> {
    let (sender, mut reports) = mpsc::unbounded_channel();
    let report = move |dead_letter: &DeadLetter, outcome: Outcome, _: &_| {
        sender.send((dead_letter.clone(), outcome)).unwrap();
    };
    let mut outcomes = Vec::new();
    let observe = async {
        while let Some((dead_letter, outcome)) = reports.recv().await {
            if matches!(outcome, Outcome::Replayed) {
                after_replay(dead_letter).await;
            }
            outcomes.push(outcome);
        }
    };
    let bulk = one_at_a_time();
    let (ran, ()) = tokio::join!(dead_letters.run(filter, &bulk, report), observe);
    ran.unwrap();
    outcomes
}
