use super::*;
use crate::testing::delivery;

const SECOND: Duration = Duration::from_secs(1);

struct Fixture {
    breaker: Breaker,
    now: Instant,
}

impl Fixture {
    fn new(retry: RetryPolicy) -> Self {
        let subscription = Subscription::new("billing", "orders").unwrap().unordered().with_retry(retry);
        let settings = Settings { selection: Selection::All, ..Settings::default() };
        let now = Instant::now();
        Self { breaker: Breaker::new(settings, &subscription, "any", now), now }
    }

    fn start(&mut self, id: usize) -> Job {
        self.now += SECOND;
        let job =
            Job::new(MessageId::new(id.to_string()).unwrap(), Default::default(), delivery("any", None));
        Job { admission: self.breaker.admission(&job, self.now), ..job }
    }

    /// Returns whether the failure spends an attempt.
    fn fail(&mut self, id: usize) -> bool {
        let job = self.start(id);
        self.breaker.record_failure(&job, "503", self.now)
    }

    fn succeed(&mut self) {
        self.now += SECOND;
        self.breaker.record_success(self.now, false, self.now);
    }
}

#[test]
fn each_attempt_needs_its_own_success() {
    let mut it = Fixture::new(RetryPolicy::default());
    it.succeed();
    assert!(!it.fail(1));
    it.succeed();
    assert_eq!([it.fail(1), it.fail(1)], [true, false]);
}

#[test]
fn single_message_opens_the_breaker_and_is_named() {
    let mut it = Fixture::new(RetryPolicy::default());
    assert!((0..4).all(|_| !it.fail(7)) && it.breaker.signal.is_up());
    assert!(!it.fail(7));
    assert!(it.breaker.signal.reason().unwrap().contains("message 7: 503"));
    assert!(it.breaker.check(false, it.now + IDLE_AFTER), "a probe is in flight");
    assert!(!it.breaker.check(true, it.now + IDLE_AFTER) && it.breaker.signal.is_up());
}

#[test]
fn slow_message_opens_the_breaker_when_quick_ones_would_have() {
    for (call, is_open) in [(SECOND * 23, false), (SECOND * 24, true)] {
        let mut it = Fixture::new(RetryPolicy::default());
        it.fail(1);
        it.now += call;
        assert!(!it.fail(1));
        assert_eq!(it.breaker.is_open(), is_open);
        it.succeed();
        assert!(!it.breaker.is_open());
    }
}

#[test]
fn slow_calls_say_nothing_about_the_time_of_their_end() {
    let mut it = Fixture::new(RetryPolicy::default());
    let before_outage = it.now;
    it.fail(1);
    it.breaker.record_success(before_outage, false, it.now + SECOND);
    assert!(!it.fail(1));
    let in_outage = it.start(1);
    it.succeed();
    assert!(!it.breaker.record_failure(&in_outage, "timeout", it.now));
}

#[test]
fn open_breaker_spends_no_attempt_even_of_a_bad_message() {
    let mut it = Fixture::new(RetryPolicy::default());
    it.fail(0);
    it.succeed();
    assert!((0..=5).rev().all(|id| !it.fail(id)));
}

#[test]
fn another_instances_success_closes_the_breaker_once() {
    let mut it = Fixture::new(RetryPolicy::default());
    let success = it.now + SECOND;
    for (read, is_open) in [(success, false), (success + SECOND / 100, true)] {
        assert!((0..5).all(|id| !it.fail(id)));
        it.breaker.record_success(read, true, it.now);
        assert_eq!((it.breaker.is_open(), it.breaker.take_unshared()), (is_open, None));
    }
}

#[test]
fn policy_without_retries_applies_until_the_breaker_opens() {
    let mut it = Fixture::new(RetryPolicy::new([]).unwrap());
    assert_eq!((0..20).filter(|id| it.fail(*id)).count(), 4);
}

#[test]
fn long_run_of_failures_is_paced_and_mostly_remembered() {
    let mut it = Fixture::new(RetryPolicy::default());
    let count = MAX_REMEMBERED + 1000;
    let unpaced = (0..count).filter(|id| !it.fail(*id) && it.breaker.next_start <= it.now).count();
    assert_eq!((unpaced, it.breaker.failed_at.len()), (2000, MAX_REMEMBERED));
    it.succeed();
    assert!((0..100).filter(|id| it.start(*id).admission.unwrap().follows_success).count() > 90);
}

#[test]
fn replayed_message_does_not_continue_its_old_failures() {
    let mut it = Fixture::new(RetryPolicy::default());
    it.fail(1);
    it.now += SECOND * 3600;
    it.breaker.check(true, it.now);
    assert!(!it.fail(1) && !it.breaker.is_open());
}
