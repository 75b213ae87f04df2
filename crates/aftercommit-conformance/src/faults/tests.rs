use std::cell::Cell;
use std::time::Duration;

use aftercommit_core::Message;

use super::*;

/// A call that records that it ran.
async fn call(script: &Script, was_called: &Cell<bool>) -> Result<u8, Injected> {
    let body = async {
        was_called.set(true);
        Ok(7)
    };
    script.across(Seam::Commit, body, |injected| injected).await
}

async fn outcome(number: usize, fault: Fault) -> (Option<Result<u8, Injected>>, bool) {
    let (script, was_called) = (Script::record().with(number, fault), Cell::new(false));
    let result = tokio::time::timeout(Duration::from_secs(1), call(&script, &was_called)).await.ok();
    (result, was_called.get())
}

#[tokio::test(start_paused = true)]
async fn each_fault_has_its_documented_effect() {
    use Fault::{Crash, Delay, Fail, LoseAnswer};
    use Injected::{AnswerLost, NotMade};
    assert_eq!(outcome(9, Crash).await, (Some(Ok(7)), true), "no such point");
    assert_eq!(outcome(0, Crash).await, (None, false));
    assert_eq!(outcome(1, Crash).await, (None, true));
    assert_eq!(outcome(0, Fail).await, (Some(Err(NotMade)), false));
    assert_eq!(outcome(1, Fail).await, (Some(Err(AnswerLost)), true));
    assert_eq!(outcome(0, LoseAnswer).await, (Some(Err(AnswerLost)), true));
    assert_eq!(outcome(1, LoseAnswer).await, (Some(Err(AnswerLost)), true));
    assert_eq!(outcome(0, Delay).await, (None, false));
    assert_eq!(outcome(1, Delay).await, (None, true));
}

#[tokio::test(start_paused = true)]
async fn crash_blocks_all_later_calls() {
    let (script, was_called) = (Script::record().with(1, Fault::Crash), Cell::new(false));
    let crashed = tokio::select! {
        result = call(&script, &was_called) => panic!("a crashed call returned {result:?}"),
        point = script.crashed() => point,
    };
    assert_eq!(crashed, Point { number: 1, seam: Seam::Commit, side: Side::After });
    was_called.set(false);
    let later = tokio::time::timeout(Duration::from_secs(1), call(&script, &was_called)).await;
    assert!(later.is_err() && !was_called.get());
    assert_eq!(script.trace().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn delay_ends_on_release() {
    let (script, was_called) = (Script::record().with(0, Fault::Delay), Cell::new(false));
    let releasing = async {
        script.delayed().await;
        script.release();
    };
    let (result, ()) = tokio::join!(call(&script, &was_called), releasing);
    assert_eq!(result, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn fault_fires_at_the_nth_point_of_a_seam() {
    let script = Script::record().at(Seam::Commit, Side::After, 1, Fault::LoseAnswer);
    let was_called = Cell::new(false);
    assert_eq!(call(&script, &was_called).await, Ok(7));
    assert!(!script.has_fired());
    assert_eq!(call(&script, &was_called).await, Err(Injected::AnswerLost));
    assert!(script.has_fired());
    assert_eq!(call(&script, &was_called).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn fault_fires_at_the_nth_point_of_a_message() {
    let script = Script::record().at_message("b", Seam::Commit, Side::Before, 1, Fault::Fail);
    let about = |id: &str| script.about(&Message::default().with_id(id.to_owned()));
    let was_called = Cell::new(false);
    for id in ["a", "b", "a", "a"] {
        assert_eq!(call(&about(id), &was_called).await, Ok(7));
    }
    assert_eq!(call(&script, &was_called).await, Ok(7));
    assert_eq!(call(&about("b"), &was_called).await, Err(Injected::NotMade));
    let trace: Vec<_> = script.trace_of("b").iter().map(|point| (point.number, point.side)).collect();
    assert_eq!(trace, [(2, Side::Before), (3, Side::After), (10, Side::Before)]);
}

#[tokio::test(start_paused = true)]
async fn step_fault_fires_once_after_the_preceding_steps() {
    let step: (&[Seam], _, _) = (&[Seam::Publish], Seam::Commit, Side::Before);
    let script = Script::record().at_step("a", step, 0, Fault::Fail);
    let (about, was_called) = (script.about(&Message::default().with_id("a")), Cell::new(false));
    assert_eq!(call(&about, &was_called).await, Ok(7), "it was not published yet");
    let publish = about.across(Seam::Publish, async { Ok(()) }, |injected| injected);
    assert_eq!(publish.await, Ok(()));
    assert_eq!(call(&about, &was_called).await, Err(Injected::NotMade));
    assert_eq!(call(&about, &was_called).await, Ok(7), "once");
}
