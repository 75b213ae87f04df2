use tokio::time::Instant;

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

fn backoff() -> (watch::Sender<u64>, PollBackoff) {
    let changes = watch::Sender::new(0);
    let backoff = PollBackoff::new(changes.subscribe());
    (changes, backoff)
}

/// Returns how long one wait takes, in virtual time.
async fn waited(backoff: &mut PollBackoff, longest: Duration) -> Duration {
    let start = Instant::now();
    backoff.begin_poll();
    backoff.wait(longest).await;
    start.elapsed()
}

#[tokio::test(start_paused = true)]
async fn backoff_doubles_up_to_the_maximum_and_resets() {
    let (_changes, mut backoff) = backoff();
    let longest = Duration::from_millis(250);
    let mut found = Vec::new();
    for _ in 0..6 {
        found.push(waited(&mut backoff, longest).await);
    }
    assert_eq!(found, [20, 40, 80, 160, 250, 250].map(Duration::from_millis));
    backoff.found();
    assert_eq!(waited(&mut backoff, longest).await, FIRST);
}

#[tokio::test(start_paused = true)]
async fn change_ends_the_backoff_immediately() {
    let (changes, mut backoff) = backoff();
    backoff.next = HOUR;
    let start = Instant::now();
    backoff.begin_poll();
    let change = async {
        tokio::time::sleep(FIRST).await;
        changes.send_modify(|count| *count += 1);
    };
    tokio::join!(backoff.wait(HOUR), change);
    assert_eq!(start.elapsed(), FIRST);
}

#[tokio::test(start_paused = true)]
async fn change_between_poll_and_wait_is_not_missed() {
    let (changes, mut backoff) = backoff();
    backoff.next = HOUR;
    let start = Instant::now();
    backoff.begin_poll();
    changes.send_modify(|count| *count += 1);
    backoff.wait(HOUR).await;
    assert_eq!(start.elapsed(), Duration::ZERO);
}
