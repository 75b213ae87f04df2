use aftercommit_core::RetryPolicy;

use super::*;

fn breaker(selection: Selection, retry: RetryPolicy) -> Arc<Breaker> {
    let subscription = Subscription::new("billing", "orders").unwrap().with_retry(retry);
    Arc::new(Breaker::new(Settings { selection, ..Settings::default() }, &subscription, "any"))
}

fn id(number: u32) -> MessageId {
    MessageId::new(number.to_string()).unwrap()
}

/// Returns whether the failure spends an attempt.
fn fail(breaker: &Breaker, number: u32, key: Option<&str>) -> bool {
    breaker.record_failure(&id(number), key.map(str::as_bytes), &Failure::transient("503").into())
}

fn opened(retry: RetryPolicy) -> Arc<Breaker> {
    let breaker = breaker(Selection::All, retry);
    assert_eq!([0, 1, 2, 3, 4].map(|number| fail(&breaker, number, None)), [true, true, true, true, false]);
    assert_eq!(breaker.signal.reason().unwrap(), "5 messages failed in a row: 503");
    breaker
}

#[test]
fn breaker_stays_closed_for_scattered_failures_and_known_bad_messages() {
    let breaker = opened(RetryPolicy::default());
    for number in 0..100 {
        if number % 4 == 0 {
            breaker.record_success(&id(u32::MAX), Instant::now());
        }
        assert!(fail(&breaker, number, None));
    }
    assert!((0..100).all(|number| fail(&breaker, number, None)) && breaker.signal.is_up());
    assert!(!fail(&breaker, 100, None), "earlier successes do not delay it");
}

#[test]
fn unselected_failures_spend_attempts() {
    for selection in [Selection::None, Selection::If(|failure| failure.reason() == "429")] {
        let breaker = breaker(selection, RetryPolicy::default());
        assert!((0..100).all(|number| fail(&breaker, number, None)) && !breaker.is_open());
    }
    assert!(opened(RetryPolicy::default()).record_failure(&id(9), None, &Failure::poison("not JSON").into()));
}

#[tokio::test(start_paused = true)]
async fn new_messages_are_probed_with_a_growing_backoff() {
    let (breaker, start, mut seconds) = (opened(RetryPolicy::default()), Instant::now(), Vec::new());
    for number in 5..=6000 {
        let admission = breaker.admit(&id(number), None).await;
        assert!(matches!(admission, Admission::Handle(Some(_))) && !fail(&breaker, number, None));
        seconds.extend([100, 1000, 5000, 6000].contains(&number).then(|| start.elapsed().as_secs()));
    }
    assert_eq!(seconds, [5, 500, 12_502, 17_502]);
}

#[tokio::test(start_paused = true)]
async fn failed_messages_are_deferred_and_rarely_probed() {
    let (breaker, start, mut probes) = (opened(RetryPolicy::default()), Instant::now(), 0);
    while start.elapsed() < Duration::from_mins(2) {
        let requested_at = Instant::now();
        if let Admission::Handle(_probe) = breaker.admit(&id(0), None).await {
            probes += usize::from(!fail(&breaker, 0, None));
        }
        assert!(requested_at.elapsed() <= DEFERRAL_INTERVAL);
    }
    assert!((24..50).contains(&probes), "{probes}");
}

#[tokio::test(start_paused = true)]
async fn hanging_probe_delays_the_next_by_at_most_the_maximum_backoff() {
    let breaker = opened(RetryPolicy::default());
    let (_hanging, start) = (breaker.admit(&id(5), None).await, Instant::now());
    for duplicate in 6..100 {
        drop(breaker.admit(&id(duplicate), None).await);
    }
    assert_eq!(start.elapsed(), MAX_BACKOFF);
}

#[tokio::test(start_paused = true)]
async fn success_admits_all_waiting_lanes() {
    let (breaker, [a, b, c]) = (opened(RetryPolicy::default()), [5, 6, 7].map(id));
    let (_probe, start) = (breaker.admit(&a, None).await, Instant::now());
    let admitted = tokio::join!(biased; breaker.admit(&b, None), breaker.admit(&c, None), async { breaker.record_success(&id(u32::MAX), Instant::now()) });
    assert!(
        matches!(admitted, (Admission::Handle(None), Admission::Handle(None), ()))
            && start.elapsed().is_zero()
    );
}

#[tokio::test(start_paused = true)]
async fn one_blocked_key_at_a_time_spends_attempts() {
    for (retry, spends_again) in [(RetryPolicy::default(), true), (RetryPolicy::new([]).unwrap(), false)] {
        let breaker = opened(retry);
        assert_eq!(["a", "b", "a"].map(|key| fail(&breaker, 9, Some(key))), [true, false, spends_again]);
        sleep(Duration::from_hours(1)).await;
        assert_eq!(["b", "a"].map(|key| fail(&breaker, 9, Some(key))), [true, false]);
    }
}

#[tokio::test(start_paused = true)]
async fn instance_without_messages_becomes_ready_and_still_probes() {
    let breaker = opened(RetryPolicy::default());
    tokio::spawn(Arc::clone(&breaker).monitor_idleness());
    sleep(Duration::from_secs(36)).await;
    assert!(!breaker.signal.is_up(), "its probes have yet to return");
    sleep(Duration::from_secs(10)).await;
    assert!(breaker.signal.is_up());
    assert!(!fail(&breaker, 0, None) && !breaker.signal.is_up());
}

#[test]
fn no_key_spends_attempts_if_its_dead_letter_would_block_it() {
    assert!(!fail(&opened(RetryPolicy::default().blocking_dead_letters()), 9, Some("a")));
}

#[tokio::test(start_paused = true)]
async fn late_or_intermittent_success_marks_no_message_as_bad() {
    let before = Instant::now();
    sleep(Duration::from_secs(1)).await;
    let breaker = opened(RetryPolicy::default());
    fail(&breaker, 5, None);
    for (number, began, reopens) in [(6, before, true), (5, Instant::now(), true), (7, Instant::now(), false)]
    {
        breaker.record_success(&id(number), began);
        assert!((0..4).all(|number| fail(&breaker, number, None)));
        assert_eq!(!fail(&breaker, 4, None), reopens, "after the success of {number}");
    }
}
