//! The tests of `TestService` that run on every database. The integration tests include this file too.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use aftercommit::FailureClass::{Poison, Transient};
use aftercommit::core::{BoxError, EventType};
use aftercommit::inbox::driver::LeaseStore;
use aftercommit::inbox::{InboxStore, json};
use aftercommit::outbox::driver::HasOutbox;
use aftercommit::outbox::{Event, OutboxAdmin, OutboxStore};
use aftercommit::testing::Outcome::{Applied, DeadLetter, Duplicate, Early, Rejected, Retry, Waiting};
use aftercommit::testing::TestService;
use aftercommit::{
    Consumer, Decision, Failure, Handled, Handler, Lease, LeaseRouter, Message, Recurring, RetryPolicy,
    SequenceStore, Service, Subscription, batch_fn, sequenced,
};
use serde::{Deserialize, Serialize};
use test_support::lease::on_lease;

pub(crate) type Checked = Result<(), BoxError>;
pub(crate) const HOUR: Duration = Duration::from_hours(1);

pub(crate) trait Store:
    LeaseStore
    + SequenceStore
    + Clone
    + HasOutbox<Outbox: OutboxAdmin + OutboxStore<Connection = <Self as InboxStore>::Connection>>
{
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Placed(pub(crate) u32);
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Shipped(pub(crate) u32);
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Overdue(u32);

impl EventType for Placed {
    const TOPIC: &str = "orders";
    const TYPE: &str = "order.placed";
}

impl EventType for Shipped {
    const TOPIC: &str = "parcels";
    const TYPE: &str = "parcel.shipped";
}

impl EventType for Overdue {
    const TOPIC: &str = "reminders";
    const TYPE: &str = "payment.overdue";
}

/// Ships order n, and schedules a reminder in n hours.
pub(crate) struct Ship<S>(pub(crate) S);

#[async_trait::async_trait]
impl<S: Store> Handler<S> for Ship<S> {
    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let (Placed(order), outbox) = (json(message)?, self.0.outbox());
        outbox.append(db, &[Event::of(&Shipped(order))?]).await?;
        outbox.schedule(db, &[Event::of(&Overdue(order))?], SystemTime::now() + HOUR * order).await?;
        Ok(Handled::Applied)
    }
}

/// Rejects order 0, and fails order 13 until it is fixed.
#[derive(Clone, Default)]
pub(crate) struct Bill {
    is_fixed: Arc<AtomicBool>,
}

impl Bill {
    fn call(&self, message: &Message) -> Result<Handled, Failure> {
        match json::<u32>(message)? {
            0 => Ok(Handled::Rejected),
            13 if !self.is_fixed.load(Ordering::SeqCst) => Err(Failure::transient("declined")),
            _ => Ok(Handled::Applied),
        }
    }
}

#[async_trait::async_trait]
impl<S: InboxStore> Handler<S> for Bill {
    async fn handle(&self, _: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        self.call(message)
    }
}

pub(crate) fn orders(consumer: &str) -> Subscription {
    Subscription::topic(consumer, Placed::TOPIC).unwrap()
}

fn numbered(order: u32, sequence: i64) -> Event {
    Event::of(&Placed(order)).unwrap().in_sequence("customer", sequence).unwrap()
}

pub(crate) async fn events_reach_the_services_own_consumers(store: impl Store) -> Checked {
    let service = Service::new(store.clone(), "unused")
        .consumer(orders("shipping"), Ship(store))
        .consumer(orders("billing"), Bill::default())
        .consumer(Subscription::topic("tracking", Shipped::TOPIC)?, Bill::default())
        .relay_with(|relay| relay.poll_every(HOUR).require_route(orders("elsewhere")));
    let (test, event) = (TestService::start(service).await?, Event::of(&Placed(3))?);
    assert_eq!(test.deliver_to("billing", &event).await?, Applied);
    assert_eq!(
        test.deliver(&event).await?,
        [("billing".into(), Duplicate), ("shipping".into(), Applied)].into()
    );
    assert_eq!(test.outcomes("tracking"), [Applied]);
    assert_eq!(test.deliver_to("shipping", &Placed(1)).await?, Applied);
    assert_eq!(test.appended::<Shipped>().await?, [Shipped(3), Shipped(1)]);

    let hours = |at: SystemTime| (at.duration_since(SystemTime::now()).unwrap().as_secs() + 1800) / 3600;
    let scheduled = test.scheduled().await?.into_iter().map(|(Overdue(order), at)| (order, hours(at)));
    assert_eq!(Vec::from_iter(scheduled), [(1, 1), (3, 3)]);
    // No consumer subscribes to these.
    test.make_scheduled_due(HOUR * 2).await?;
    assert_eq!(test.appended::<Overdue>().await?, [Overdue(1)]);
    test.make_scheduled_due(Duration::MAX).await?;
    assert_eq!(test.appended::<Overdue>().await?, [Overdue(1), Overdue(3)]);
    assert_eq!(test.scheduled::<Overdue>().await?, []);
    Ok(())
}

pub(crate) async fn retries_run_only_on_request_until_exhausted<S: Store>(store: S) -> Checked {
    let policy = RetryPolicy::new([Duration::from_millis(1), HOUR])?;
    let names = ["single", "batch", "lease"];
    let [single, batch, lease] = names.map(|name| orders(name).with_retry(policy.clone()));
    let in_batch = batch_fn(|_: &mut S::Connection, messages| {
        Box::pin(async { messages.iter().map(|message| Bill::default().call(message)).collect() })
    });
    let leased = on_lease(|lease| async move { Bill::default().call(lease.message()) });
    let service = Service::new(store, "unused")
        .failures_in_database(false)
        .consumer_with(single, |store| Consumer::new(store, Bill::default()).lanes(32).rate_limit(1, HOUR))
        .consumer_with(batch, |store| Consumer::batch(store, in_batch).max_wait(HOUR))
        .consumer_with(lease, |store| Consumer::leased(store, leased));
    let test = TestService::start(service).await?;
    for order in [1, 13, 0] {
        test.deliver(&Placed(order)).await?;
    }
    for retries in [3, 3, 0] {
        assert_eq!(test.make_retries_due().await?, retries);
    }
    let retry = || Retry(Transient, "declined".into());
    for name in names {
        assert_eq!(
            test.outcomes(name),
            [Applied, retry(), Rejected, retry(), DeadLetter(Transient, "declined".into())],
            "{name}"
        );
        assert!(matches!(
            test.deliver_to(name, &Message::new("{").with_id("1")).await?,
            DeadLetter(Poison, _)
        ));
    }
    Ok(())
}

pub(crate) async fn key_waits_behind_its_retry_or_dead_letter(store: impl Store) -> Checked {
    let (bill, first) = (Bill::default(), numbered(1, 1));
    let service =
        || Service::new(store.clone(), "unused").consumer(orders("billing").ordered(), bill.clone());
    let test = TestService::start(service()).await?;
    for event in [&first, &numbered(13, 2), &numbered(0, 3), &first] {
        test.deliver(event).await?;
    }
    assert_eq!(test.outcomes("billing"), [Applied, Retry(Transient, "declined".into()), Waiting, Duplicate]);
    test.shut_down().await?;

    bill.is_fixed.store(true, Ordering::SeqCst);
    let test = TestService::start(service()).await?;
    assert_eq!(test.make_retries_due().await?, 1);
    assert_eq!(test.outcomes("billing"), [Applied, Rejected]);
    let without_id = Message::new("1").with_key("customer");
    assert!(matches!(test.deliver_to("billing", &without_id).await?, DeadLetter(Poison, _)));
    assert_eq!(test.deliver_to("billing", &numbered(1, 4)).await?, Waiting);
    Ok(())
}

pub(crate) async fn early_events_follow_their_predecessor(store: impl Store) -> Checked {
    let billing = orders("billing").ordered();
    let handler = sequenced(store.clone(), &billing.consumer, Bill::default());
    let test = TestService::start(Service::new(store, "unused").consumer(billing, handler)).await?;
    for (order, sequence, outcome) in [(0, 3, Early), (1, 2, Early), (1, 1, Applied)] {
        assert_eq!(test.deliver_to("billing", &numbered(order, sequence)).await?, outcome);
    }
    assert_eq!(test.outcomes("billing"), [Early, Early, Applied, Applied, Rejected]);
    Ok(())
}

pub(crate) async fn failed_occurrence_blocks_no_later_one(store: impl Store) -> Checked {
    // Each January's fails.
    let order = |month: u8| if month == 1 { 13 } else { u32::from(month) };
    let half_yearly =
        Recurring::new("job", "0 0 1 1,7 *", "Asia/Tokyo", move |at| Placed(order(at.month().into())))?;
    let billing = orders("billing").with_retry(RetryPolicy::new([])?);
    let test = TestService::start(
        Service::new(store, "unused").consumer(billing, Bill::default()).recurring(half_yearly),
    )
    .await?;
    let mut times = vec![SystemTime::now()];
    for _ in 0..4 {
        times.push(test.advance_to("job").await?);
    }
    assert!(times.is_sorted_by(|earlier, later| earlier < later), "{times:?}");
    let outcomes = test.outcomes("billing");
    let dead_letter = DeadLetter(Transient, "declined".into());
    assert!(outcomes[..2].contains(&Applied) && outcomes[..2].contains(&dead_letter), "{outcomes:?}");
    assert_eq!(outcomes[..2], outcomes[2..]);
    assert!(test.advance_to("other").await.is_err());
    Ok(())
}

/// A lease route whose steps append events. Order 0 is skipped, and the first try of each step fails for order 13.
#[derive(Clone)]
struct Payout<S> {
    store: S,
    steps: Arc<Mutex<Vec<String>>>,
}

impl<S: Store> Payout<S> {
    fn step(&self, name: &str, order: &Placed) -> Result<(), Failure> {
        let step = format!("{name} {}", order.0);
        let mut steps = self.steps.lock().unwrap();
        let fails = order.0 == 13 && !steps.contains(&step);
        steps.push(step);
        if fails { Err(Failure::transient(name.to_owned())) } else { Ok(()) }
    }

    async fn start(db: &mut S::Connection, order: &Placed, payout: &Self) -> Result<Decision, Failure> {
        payout.store.outbox().append(db, &Event::of(&Shipped(order.0))?).await?;
        payout.step("start", order)?;
        Ok(if order.0 == 0 { Decision::Skip } else { Decision::Call })
    }

    async fn call(order: &Placed, _: &Lease, payout: &Self) -> Result<u32, Failure> {
        payout.step("call", order).map(|()| 100)
    }

    async fn finish(db: &mut S::Connection, order: &Placed, fee: &u32, payout: &Self) -> Result<(), Failure> {
        Ok(payout.store.outbox().append(db, &Event::of(&Shipped(order.0 + fee))?).await?)
    }
}

pub(crate) async fn transaction_before_a_call_commits_once_or_skips_it<S: Store>(store: S) -> Checked {
    let payout = Payout { store: store.clone(), steps: Arc::default() };
    let service = || {
        let router =
            LeaseRouter::new().event_with_commit(Payout::call, Payout::finish).before(Payout::<S>::start);
        Service::new(store.clone(), "unused").consumer(orders("payouts"), router.with_state(payout.clone()))
    };
    let test = TestService::start(service()).await?;
    let skipped = Event::of(&Placed(0))?;
    assert_eq!(test.deliver_to("payouts", &skipped).await?, Rejected);
    assert_eq!(test.deliver_to("payouts", &skipped).await?, Duplicate);
    assert_eq!(test.deliver_to("payouts", &Placed(1)).await?, Applied);
    assert_eq!(test.deliver_to("payouts", &Placed(13)).await?, Retry(Transient, "start".into()));
    assert_eq!(test.appended::<Shipped>().await?, [0, 1, 101].map(Shipped));

    test.make_retries_due().await?;
    assert_eq!(test.outcomes("payouts").last(), Some(&Retry(Transient, "call".into())));
    assert_eq!(test.appended::<Shipped>().await?, [0, 1, 101, 13].map(Shipped));
    test.shut_down().await?;

    let test = TestService::start(service()).await?;
    test.make_retries_due().await?;
    assert_eq!(test.appended::<Shipped>().await?, [0, 1, 101, 13, 113].map(Shipped));
    let expected = ["start 0", "start 1", "call 1", "start 13", "start 13", "call 13", "call 13"];
    assert_eq!(*payout.steps.lock().unwrap(), expected);
    Ok(())
}

/// Declares a test for each case, which it passes to `$run`.
macro_rules! cases {
    ($run:expr) => {
        cases!($run; events_reach_the_services_own_consumers, retries_run_only_on_request_until_exhausted,
            key_waits_behind_its_retry_or_dead_letter, early_events_follow_their_predecessor,
            failed_occurrence_blocks_no_later_one, transaction_before_a_call_commits_once_or_skips_it);
    };
    ($run:expr; $($case:ident),*) => {$(
        #[tokio::test]
        async fn $case() -> cases::Checked {
            let run = $run;
            run(cases::$case).await
        }
    )*};
}
