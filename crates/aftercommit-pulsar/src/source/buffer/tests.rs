#![expect(clippy::disallowed_methods, reason = "tests settle by hand")]

use futures_util::FutureExt as _;

use super::*;

fn member(entry: u64, index: u32) -> Member {
    Member { entry: EntryId { ledger: 1, entry }, index }
}

fn message(body: &str) -> Message {
    let mut message = Message::default();
    message.body = Some(body.to_owned().into());
    message
}

fn arrival(member: Member, size: u32, body: &str, due: Option<Instant>) -> Arrival {
    Arrival { member, size, message: message(body), due, redelivered: Redelivered::No }
}

fn shelf(prefetch: usize) -> (Arc<Shelf>, Arc<Line>) {
    let shelf = Arc::new(Shelf::new(prefetch, Duration::from_secs(60)));
    let line = shelf.begin();
    (shelf, line)
}

/// Messages of one member each, with these bodies.
fn fill(shelf: &Shelf, line: &Arc<Line>, bodies: std::ops::Range<u64>) {
    for number in bodies {
        shelf.put(line, arrival(member(number, 0), 1, &number.to_string(), None));
    }
}

fn now(shelf: &Arc<Shelf>, max: usize) -> Option<Vec<Delivery>> {
    shelf.take(max).now_or_never()
}

fn bodies(deliveries: &[Delivery]) -> Vec<&str> {
    let bodies = deliveries.iter().map(|delivery| delivery.message.body.as_ref().unwrap());
    bodies.map(|body| std::str::from_utf8(body).unwrap()).collect()
}

#[tokio::test(start_paused = true)]
async fn no_more_than_the_prefetch_is_out_whatever_lies_here() {
    let (shelf, line) = shelf(3);
    fill(&shelf, &line, 0..9);
    assert!(!shelf.load(&line).has_room);
    let mut out = now(&shelf, 9).unwrap();
    assert_eq!(bodies(&out), ["0", "1", "2"]);
    assert!(now(&shelf, 9).is_none());
    let held = out.remove(0).give_back(Redelivery::Now).await.unwrap();
    assert_eq!(held, Settled::Staged);
    assert_eq!(bodies(&now(&shelf, 9).unwrap()), ["0"], "what is held has its place");
    let ack = tokio::spawn(out.remove(0).into_acker().ack());
    tokio::task::yield_now().await;
    assert_eq!(bodies(&now(&shelf, 9).unwrap()), ["3"], "what is settled has none, before the broker knows");
    assert!(!ack.is_finished());
    shelf.settled(&line).remove(0).say(Settled::Confirmed);
    assert_eq!(ack.await.unwrap().unwrap(), Settled::Confirmed);
}

#[tokio::test(start_paused = true)]
async fn an_entry_is_told_once_all_its_members_are_settled() {
    let (shelf, line) = shelf(10);
    for index in 0..2 {
        shelf.put(&line, arrival(member(7, index), 2, "m", None));
    }
    let mut out = now(&shelf, 9).unwrap();
    assert_eq!(out.remove(0).into_acker().ack().await.unwrap(), Settled::Staged);
    assert_eq!(shelf.load(&line).settled, 0);
    let ack = tokio::spawn(out.remove(0).into_acker().ack());
    tokio::task::yield_now().await;
    assert_eq!(shelf.load(&line).settled, 2);
    shelf.stage(&line);
    assert_eq!(ack.await.unwrap().unwrap(), Settled::Staged);
    assert_eq!(shelf.settled(&line).len(), 1, "it is told all the same");
}

#[tokio::test(start_paused = true)]
async fn what_is_in_hand_is_not_laid_down_again() {
    let (shelf, line) = shelf(10);
    fill(&shelf, &line, 0..1);
    let out = now(&shelf, 9).unwrap();
    fill(&shelf, &line, 0..2);
    assert_eq!(bodies(&now(&shelf, 9).unwrap()), ["1"]);
    drop(out);
}

#[tokio::test(start_paused = true)]
async fn a_line_that_ends_takes_only_its_own_along() {
    let (shelf, line) = shelf(4);
    let other = shelf.begin();
    fill(&shelf, &line, 0..3);
    fill(&shelf, &other, 10..12);
    let mut out = now(&shelf, 2).unwrap();
    let ack = tokio::spawn(out.remove(0).into_acker().ack());
    tokio::task::yield_now().await;
    let told = shelf.settled(&line);
    shelf.end(&line);
    drop(told);
    assert!(ack.await.unwrap().is_err(), "the broker did not answer");
    assert!(out[0].is_lost());
    assert!(out.remove(0).give_back(Redelivery::Now).await.is_err());
    assert_eq!(bodies(&now(&shelf, 9).unwrap()), ["10", "11"]);
    assert!(shelf.load(&other).has_room);
}

#[tokio::test(start_paused = true)]
async fn a_session_without_room_is_woken_when_there_is_some() {
    let (shelf, line) = shelf(1);
    fill(&shelf, &line, 0..1);
    let mut out = now(&shelf, 1).unwrap();
    assert!(!shelf.load(&line).has_room);
    assert!(line.rung().now_or_never().is_none());
    let ack = tokio::spawn(out.remove(0).into_acker().ack());
    line.rung().await;
    assert!(shelf.load(&line).has_room);
    ack.abort();
}

#[tokio::test(start_paused = true)]
async fn what_is_given_back_for_later_comes_then() {
    let (shelf, line) = shelf(2);
    fill(&shelf, &line, 0..1);
    let first = now(&shelf, 1).unwrap().remove(0);
    assert_eq!(first.redelivered, Redelivered::No);
    first.give_back(Redelivery::After(Duration::from_secs(5))).await.unwrap();
    let began = Instant::now();
    assert_eq!(shelf.take(1).await[0].redelivered, Redelivered::Yes);
    assert!(began.elapsed() >= Duration::from_secs(5));
}

#[tokio::test(start_paused = true)]
async fn a_session_is_woken_by_the_first_that_is_settled_and_by_the_last_in_hand() {
    let (shelf, line) = shelf(3);
    fill(&shelf, &line, 0..3);
    let mut acks = Vec::new();
    let mut wakes = Vec::new();
    for delivery in now(&shelf, 3).unwrap() {
        acks.push(tokio::spawn(delivery.into_acker().ack()));
        tokio::task::yield_now().await;
        wakes.push((line.rung().now_or_never().is_some(), shelf.load(&line).has_others));
    }
    assert_eq!(wakes, [(true, true), (false, true), (true, false)]);
    acks.iter().for_each(|ack| ack.abort());
}

#[tokio::test(start_paused = true)]
async fn what_comes_before_its_time_waits_with_a_place_of_the_prefetch() {
    let (shelf, line) = shelf(2);
    let began = Instant::now();
    let due = |seconds| Some(began + Duration::from_secs(seconds));
    shelf.put(&line, arrival(member(0, 0), 1, "later", due(5)));
    shelf.put(&line, arrival(member(1, 0), 1, "soon", due(2)));
    fill(&shelf, &line, 2..4);
    assert!(now(&shelf, 9).is_none(), "both places are taken");
    assert!(!shelf.load(&line).has_room);
    let soon = shelf.take(9).await;
    assert_eq!((bodies(&soon), began.elapsed().as_secs()), (vec!["soon"], 2));
    let ack = tokio::spawn(soon.into_iter().next().unwrap().into_acker().ack());
    assert_eq!(bodies(&shelf.take(9).await), ["2"]);
    assert_eq!((bodies(&shelf.take(9).await), began.elapsed().as_secs()), (vec!["later"], 5));
    ack.abort();
}
