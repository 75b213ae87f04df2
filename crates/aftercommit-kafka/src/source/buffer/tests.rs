use aftercommit_core::Acker;
use tokio::task::JoinHandle;

use super::*;

const LONGEST: Duration = Duration::from_secs(60);

fn shelf(prefetch: usize, run_ahead: usize) -> Arc<Shelf> {
    Arc::new(Shelf::new(prefetch, LONGEST, run_ahead, Bells::default()))
}

const ZERO: Partition = Partition::own(0);
const ONE: Partition = Partition::own(1);

/// A partition of which the broker remembers nothing.
fn assign(shelf: &Shelf, partition: Partition) {
    shelf.assign(partition);
    for assigned in shelf.unlearnt() {
        shelf.learn(&assigned, None, None);
    }
}

/// Lays messages down, and has the broker confirm that they may be handed out.
fn put(shelf: &Shelf, partition: Partition, offsets: impl IntoIterator<Item = i64>) {
    lay(shelf, partition, offsets);
    reserve(shelf);
}

fn lay(shelf: &Shelf, partition: Partition, offsets: impl IntoIterator<Item = i64>) {
    for offset in offsets {
        shelf.put(partition, offset, Message::new(offset.to_string()));
    }
}

async fn take(shelf: &Arc<Shelf>, max: usize) -> Vec<Box<dyn Acker>> {
    shelf.take(max).await.unwrap().into_iter().map(Delivery::into_acker).collect()
}

#[expect(clippy::disallowed_methods, reason = "ack itself is tested")]
async fn ack(acker: Box<dyn Acker>) -> Result<Settled, SettleError> {
    acker.ack().await
}

/// Answers every commit that is due, as the broker would. Those that tell of something settled.
fn commit(shelf: &Shelf) -> Vec<(i32, i64)> {
    let due = shelf.due(|all| all);
    let news = due.iter().filter(|due| due.is_news());
    let mut committed: Vec<_> = news.map(|due| (due.assigned.partition().number, due.position)).collect();
    due.iter().for_each(|due| shelf.committed(due));
    committed.sort_unstable();
    committed
}

fn reserve(shelf: &Shelf) {
    let news = commit(shelf);
    assert!(news.is_empty(), "{news:?} was settled");
}

#[tokio::test(start_paused = true)]
async fn settled_messages_are_freed_as_new_ones_arrive_or_when_none_do() {
    let shelf = shelf(10, 10);
    assign(&shelf, ZERO);
    put(&shelf, ZERO, 0..3);
    let mut deliveries = shelf.take(3).await.unwrap();
    let mut settled = Vec::new();
    for delivery in deliveries.split_off(1) {
        settled.push(Arc::downgrade(&delivery.message));
        ack(delivery.into_acker()).await.unwrap();
    }
    let in_memory = || settled.iter().filter(|message| message.strong_count() > 0).count();
    lay(&shelf, ZERO, [3]);
    assert_eq!(in_memory(), 1);
    shelf.free_settled();
    assert_eq!(in_memory(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_ack_waits_for_its_commit_and_one_behind_does_not() {
    let shelf = shelf(10, 10);
    assign(&shelf, ZERO);
    put(&shelf, ZERO, [7, 8, 9]);
    let mut out = take(&shelf, 10).await;
    assert!(commit(&shelf).is_empty(), "nothing is settled");
    let last = out.pop().unwrap();
    assert_eq!(ack(last).await.unwrap(), Settled::Staged);
    assert!(commit(&shelf).is_empty(), "the lowest is open");
    let first = tokio::spawn(ack(out.remove(0)));
    while shelf.news().is_empty() {
        tokio::task::yield_now().await;
    }
    assert!(!first.is_finished());
    assert_eq!(commit(&shelf), [(0, 8)]);
    assert_eq!(first.await.unwrap().unwrap(), Settled::Confirmed);
    let second = tokio::spawn(ack(out.remove(0)));
    while shelf.news().is_empty() {
        tokio::task::yield_now().await;
    }
    assert_eq!(commit(&shelf), [(0, 10)]);
    assert_eq!(second.await.unwrap().unwrap(), Settled::Confirmed);
}

#[tokio::test(start_paused = true)]
async fn what_is_out_and_what_lies_here_take_room_until_settled() {
    let shelf = shelf(3, 10);
    assign(&shelf, ZERO);
    assign(&shelf, ONE);
    put(&shelf, ZERO, [0, 1]);
    put(&shelf, ONE, [0]);
    assert_eq!(shelf.room(), 0);
    let mut out = take(&shelf, 2).await;
    assert_eq!(shelf.room(), 0);
    let held = out.pop().unwrap();
    held.give_back(Redelivery::After(LONGEST)).await.unwrap();
    assert_eq!(shelf.room(), 0, "what is held is unsettled");
    drop(tokio::spawn(ack(out.remove(0))));
    while shelf.room() == 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(shelf.room(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_partition_does_not_run_far_ahead_of_an_open_message() {
    let shelf = shelf(2, 3);
    assign(&shelf, ZERO);
    put(&shelf, ZERO, [0]);
    let open = take(&shelf, 1).await;
    for offset in 1..4 {
        assert!(shelf.may_run(ZERO), "{offset} may be read");
        put(&shelf, ZERO, [offset]);
        assert_eq!(ack(take(&shelf, 1).await.remove(0)).await.unwrap(), Settled::Staged);
    }
    assert!(!shelf.may_run(ZERO), "three are settled above an open one");
    drop(tokio::spawn(ack(open.into_iter().next().unwrap())));
    while !shelf.may_run(ZERO) {
        tokio::task::yield_now().await;
    }
    assert_eq!(commit(&shelf), [(0, 4)]);
}

#[tokio::test(start_paused = true)]
async fn a_leaving_partition_lets_finish_what_is_out_and_hands_out_nothing() {
    let shelf = shelf(10, 10);
    assign(&shelf, ZERO);
    put(&shelf, ZERO, [0, 1, 2]);
    let mut out = take(&shelf, 2).await;
    let leaving = shelf.leave(&[ZERO]);
    assert!(out.iter().all(|acker| acker.is_lost()), "what did not begin shall not");
    assert!(tokio::time::timeout(LONGEST, shelf.take(1)).await.is_err(), "what lay here is gone");
    put(&shelf, ZERO, [3]);
    assert!(!Shelf::is_idle(&leaving));
    let finished = tokio::spawn(ack(out.remove(0)));
    while shelf.is_flushed(&leaving) {
        tokio::task::yield_now().await;
    }
    assert_eq!(commit(&shelf), [(0, 1)]);
    assert_eq!(finished.await.unwrap().unwrap(), Settled::Confirmed);
    drop(out);
    assert!(Shelf::is_idle(&leaving) && shelf.is_flushed(&leaving));
    shelf.end(&leaving);
    assert!(shelf.partitions().is_empty());
}

#[tokio::test(start_paused = true)]
async fn what_is_settled_too_late_is_lost_and_moves_nothing() {
    let shelf = shelf(10, 10);
    assign(&shelf, ZERO);
    put(&shelf, ZERO, [0, 1, 2]);
    let mut out = take(&shelf, 3).await;
    let waiting = tokio::spawn(ack(out.remove(0)));
    while shelf.news().is_empty() {
        tokio::task::yield_now().await;
    }
    shelf.end(&shelf.leave(&[ZERO]));
    assert!(matches!(waiting.await.unwrap(), Err(SettleError::Lost { .. })), "its commit was never answered");
    // The same partition comes back, and is read from where it was committed.
    assign(&shelf, ZERO);
    put(&shelf, ZERO, [0, 1]);
    assert!(matches!(ack(out.remove(0)).await, Err(SettleError::Lost { .. })));
    assert!(matches!(out.remove(0).give_back(Redelivery::Now).await, Err(SettleError::Lost { .. })));
    assert!(commit(&shelf).is_empty(), "an acker of before moved the position");
    assert_eq!(shelf.room(), 8);
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_is_read_anew_begins_a_new_account() {
    let shelf = shelf(10, 10);
    assign(&shelf, ZERO);
    put(&shelf, ZERO, [100, 101]);
    let stale = take(&shelf, 2).await;
    put(&shelf, ZERO, [0]);
    let mut fresh = take(&shelf, 1).await;
    for acker in stale {
        assert!(matches!(ack(acker).await, Err(SettleError::Lost { .. })));
    }
    let acked = tokio::spawn(ack(fresh.remove(0)));
    while shelf.news().is_empty() {
        tokio::task::yield_now().await;
    }
    assert_eq!(commit(&shelf), [(0, 1)]);
    assert_eq!(acked.await.unwrap().unwrap(), Settled::Confirmed);
}

#[tokio::test(start_paused = true)]
async fn what_is_given_back_comes_when_due_and_first() {
    let shelf = shelf(10, 10);
    assign(&shelf, ZERO);
    put(&shelf, ZERO, [0, 1]);
    let first = take(&shelf, 1).await.remove(0);
    first.give_back(Redelivery::Now).await.unwrap();
    let bodies = |deliveries: Vec<Delivery>| -> Vec<String> {
        let body =
            |delivery: Delivery| String::from_utf8(delivery.message.body.clone().unwrap().to_vec()).unwrap();
        deliveries.into_iter().map(body).collect()
    };
    let both = shelf.take(10).await.unwrap();
    for delivery in both {
        delivery.give_back(Redelivery::After(LONGEST)).await.unwrap();
    }
    let start = Instant::now();
    assert_eq!(bodies(shelf.take(10).await.unwrap()), ["0", "1"]);
    assert!(start.elapsed() >= LONGEST);
}

#[tokio::test(start_paused = true)]
async fn a_failed_source_hands_out_what_it_has_and_says_why_it_ends() {
    let shelf = shelf(10, 10);
    assign(&shelf, ZERO);
    put(&shelf, ZERO, [0]);
    shelf.fail(End::Fenced("fenced".to_owned()));
    shelf.fail(End::Failed("it is gone".to_owned()));
    assert_eq!(shelf.take(10).await.unwrap().len(), 1);
    assert!(matches!(shelf.take(10).await, Err(End::Fenced(reason)) if reason == "fenced"));
    shelf.close();
    assert!(matches!(shelf.take(10).await, Err(End::Closed)));
}

/// Two messages are out: one is settled and waits for its commit, the other is open.
async fn settled() -> (Arc<Shelf>, Box<dyn Acker>, JoinHandle<Result<Settled, SettleError>>) {
    let shelf = shelf(10, 10);
    assign(&shelf, ZERO);
    put(&shelf, ZERO, [0, 1, 2]);
    let mut out = take(&shelf, 2).await;
    let waiting = tokio::spawn(ack(out.remove(0)));
    while shelf.news().is_empty() {
        tokio::task::yield_now().await;
    }
    (shelf, out.remove(0), waiting)
}

/// Also where nobody calls `recv` any more, as in a shutdown.
#[tokio::test(start_paused = true)]
async fn nobody_waits_for_the_answers_of_a_mute_client() {
    let (shelf, open, waiting) = settled().await;
    shelf.fail(End::Mute("it speaks to nobody".to_owned()));
    let answer = tokio::time::timeout(LONGEST, waiting).await.expect("it waits for good").unwrap();
    assert!(matches!(answer, Err(SettleError::Lost { .. })), "{answer:?}");
    assert!(matches!(ack(open).await, Err(SettleError::Lost { .. })));
    assert!(matches!(shelf.take(1).await, Err(End::Mute(_))), "what lay here could not be committed");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_falls_mute_while_it_is_closed_keeps_what_the_broker_is_asked_for() {
    let (shelf, _open, waiting) = settled().await;
    shelf.close();
    shelf.fail(End::Mute("it speaks to nobody".to_owned()));
    assert_eq!(commit(&shelf), [(0, 1)]);
    assert_eq!(waiting.await.unwrap().unwrap(), Settled::Confirmed);
}

/// The group is not subscribed to what leads back, so the broker would forget its place there.
#[tokio::test(start_paused = true)]
async fn a_place_that_the_broker_would_forget_is_told_again() {
    let (shelf, retry) = (shelf(10, 10), Partition { topic: 1, number: 0 });
    for partition in [ZERO, retry, Partition { topic: 1, number: 1 }] {
        shelf.assign(partition);
    }
    for assigned in shelf.unlearnt() {
        let place = (assigned.partition().number == 0).then_some(5);
        shelf.learn(&assigned, place, place.map(|place| place + 3));
    }
    assert!(shelf.due(|all| all).is_empty());
    tokio::time::advance(Duration::from_secs(2 * 3600)).await;
    let due = shelf.due(|all| all);
    let told: Vec<_> = due.iter().map(|due| (due.assigned.partition(), due.position, due.reserved)).collect();
    assert_eq!(told, [(retry, 5, 8)], "of others there is nothing to tell");
    shelf.committed(&due[0]);
    assert!(shelf.due(|all| all).is_empty());
    // It is read from there on.
    lay(&shelf, retry, [5, 8]);
    assert!(shelf.news().is_empty());
    assert_eq!(take(&shelf, 10).await.len(), 1, "an earlier owner may have had the first");
}

#[tokio::test(start_paused = true)]
async fn a_commit_is_postponed_only_while_nothing_waits_for_it() {
    let shelf = shelf(20, 20);
    assign(&shelf, ZERO);
    assert!(!shelf.can_postpone_commit(), "no settlement is to come");
    lay(&shelf, ZERO, 0..3);
    assert!(!shelf.can_postpone_commit(), "deliveries wait for their reservation");
    reserve(&shelf);
    assert!(shelf.can_postpone_commit());
    for acker in take(&shelf, 3).await.split_off(1) {
        assert_eq!(ack(acker).await.unwrap(), Settled::Staged);
    }
    assert_eq!([shelf.take_settlements(), shelf.take_settlements()], [2, 0]);

    shelf.assign(ONE);
    assert!(!shelf.can_postpone_commit(), "a new partition waits for its committed offset");
    assign(&shelf, ONE);
    assert!(shelf.can_postpone_commit());
    shelf.leave(&[ONE]);
    assert!(!shelf.can_postpone_commit(), "a rebalance waits");
}
