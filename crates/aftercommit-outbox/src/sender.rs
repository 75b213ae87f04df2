//! The way to the broker, and what is known of it.
//!
//! Usually all lanes send at once. When some events got no answer nobody knows which of them is to blame, or whether the
//! broker is away: some products close a channel over one bad message, and with it all others. So from then on events go one
//! at a time, with nothing else under way, until as many have an answer. One that closes the channel alone is refused by
//! name. While not even a single event gets an answer the broker is away, and the pauses between tries grow.
//!
//! Nobody is in doubt where the silence is that of a destination; see [`Silent`].

mod log_throttle;
pub(crate) mod ordering;
pub(crate) mod outcome;
mod publish;
mod stalled;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aftercommit_core::backoff::delay;
use aftercommit_core::{Publisher, Signal};
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, Semaphore};
use tokio::time::Instant;

use crate::sender::log_throttle::Notices;
use crate::sender::outcome::Said;
use crate::sender::stalled::Silent;

/// The pauses between tries while the broker is away.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// A channel or connection that ends says so sooner. Whoever waits longer is not answered by the destination.
const LONGEST_FAREWELL: Duration = Duration::from_secs(5);

pub(crate) struct Line {
    publisher: Box<dyn Publisher>,
    deadline: Duration,
    /// When a publish counts as slow.
    slow_after: Duration,
    /// For each publish that may be on its way, but for those to silent destinations.
    window: Semaphore,
    /// The same for events that were refused before.
    window_of_refused: Semaphore,
    turns: Arc<RwLock<()>>,
    doubt: Mutex<Doubt>,
    signal: Signal,
    silent: Arc<Silent>,
    notices: Arc<Notices>,
    is_siding: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Doubt {
    /// How many events are still to be sent alone.
    alone: usize,
    /// How many of those had no answer in a row.
    strikes: u32,
    /// Whether nothing was due any more, of what was never refused and of what was.
    nothing_is_due: [bool; 2],
    /// When the broker said something last.
    heard: Option<Instant>,
}

/// The right to send: many events beside other lanes, or one with nothing beside it.
pub(crate) enum Turn {
    Together { _beside: OwnedRwLockReadGuard<()> },
    Alone { _beside_none: OwnedRwLockWriteGuard<()> },
}

impl Turn {
    pub(crate) const fn is_alone(&self) -> bool {
        matches!(self, Self::Alone { .. })
    }
}

impl Line {
    pub(crate) fn new(publisher: Box<dyn Publisher>, deadline: Duration, in_flight: usize) -> Self {
        let signal = Signal::new("broker", "not used yet");
        signal.set_up();
        let window = || Semaphore::new(in_flight.min(Semaphore::MAX_PERMITS));
        Self {
            publisher,
            deadline,
            slow_after: LONGEST_FAREWELL.min(deadline / 2),
            window: window(),
            window_of_refused: window(),
            turns: Arc::default(),
            doubt: Mutex::default(),
            signal,
            silent: Arc::default(),
            notices: Arc::default(),
            is_siding: false,
        }
    }

    /// A way beside this one, for what is silent here.
    pub(crate) fn siding(&self, publisher: Box<dyn Publisher>, in_flight: usize) -> Self {
        Self {
            signal: self.signal(),
            silent: Arc::clone(&self.silent),
            notices: Arc::clone(&self.notices),
            is_siding: true,
            ..Self::new(publisher, self.deadline, in_flight)
        }
    }

    pub(crate) const fn is_siding(&self) -> bool {
        self.is_siding
    }

    pub(crate) fn silent(&self) -> &Silent {
        &self.silent
    }

    pub(crate) fn notices(&self) -> &Notices {
        &self.notices
    }

    pub(crate) fn signal(&self) -> Signal {
        self.signal.clone()
    }

    /// Waits for a turn, and while the broker is away for the next try.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub(crate) async fn turn(&self) -> Turn {
        loop {
            if self.doubt().alone == 0 {
                let turn = Turn::Together { _beside: Arc::clone(&self.turns).read_owned().await };
                // A lane that had the turn before may have come into doubt.
                if self.doubt().alone == 0 {
                    return turn;
                }
                continue;
            }
            let turn = Turn::Alone { _beside_none: Arc::clone(&self.turns).write_owned().await };
            let doubt = *self.doubt();
            if let Some(step) = doubt.strikes.checked_sub(1) {
                tokio::time::sleep(delay(step, FIRST_PAUSE, LONGEST_PAUSE)).await;
            }
            if doubt.alone > 0 {
                return turn;
            }
        }
    }

    /// Draws the conclusions from answers.
    pub(crate) fn learn(&self, is_alone: bool, answers: &[Said]) {
        let has_answer = answers.iter().any(Said::is_answered);
        let mut doubt = self.doubt();
        if has_answer {
            doubt.heard = Some(Instant::now());
        }
        let was_heard = doubt.heard.is_some_and(|at| at.elapsed() < LONGEST_FAREWELL);
        match answers.iter().find_map(Said::unknown) {
            _ if has_answer => self.signal.set_up(),
            // On the siding silence is what is expected.
            Some((error, _)) if !was_heard && !self.is_siding => self.signal.set_down(error.to_string()),
            _ => {}
        }
        let is_in_doubt =
            |said: &&Said| said.unknown().is_some_and(|(_, destination)| !self.silent.has(destination));
        let in_doubt = answers.iter().filter(is_in_doubt).count();
        if in_doubt > 0 {
            if is_alone {
                doubt.strikes = doubt.strikes.saturating_add(1);
            } else {
                doubt.alone += in_doubt;
                doubt.nothing_is_due = [false; 2];
            }
            return;
        }
        if has_answer {
            doubt.strikes = 0;
        }
        if is_alone && doubt.strikes == 0 {
            // On the siding a turn alone is one event for each destination.
            let sent = answers.iter().filter(|said| said.is_sent()).count();
            doubt.alone = doubt.alone.saturating_sub(sent);
        }
    }

    /// Where nothing is due any more somebody else has what was in doubt. `refused`: what was looked for.
    pub(crate) fn nothing_is_due(&self, turn: &Turn, refused: Option<bool>) {
        let mut doubt = self.doubt();
        if !turn.is_alone() || doubt.strikes > 0 {
            return;
        }
        let [never, before] = doubt.nothing_is_due;
        doubt.nothing_is_due = [never || refused != Some(true), before || refused != Some(false)];
        if doubt.nothing_is_due == [true; 2] {
            doubt.alone = 0;
        }
    }

    fn doubt(&self) -> MutexGuard<'_, Doubt> {
        self.doubt.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    use aftercommit_core::{Destination, Message, Outgoing, PublishError, Receipt};
    use async_trait::async_trait;

    use super::*;
    use crate::lane::lease::Hold;
    use crate::sender::ordering::Run;
    use crate::sender::outcome::Progress;
    use crate::store::{Claimed, Place};

    struct Nobody;

    #[async_trait]
    impl Publisher for Nobody {
        async fn publish(&self, _message: Outgoing) -> Result<Receipt, PublishError> {
            std::future::pending().await
        }
    }

    /// Answers after a second, and knows what it was asked for and how many waited for it at most.
    #[derive(Clone, Default)]
    struct Slow {
        asked: Arc<Mutex<Vec<String>>>,
        waiting: Arc<AtomicUsize>,
        most: Arc<AtomicUsize>,
    }

    #[async_trait]
    impl Publisher for Slow {
        async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError> {
            let id = message.message.id.as_deref().unwrap_or_default();
            self.asked.lock().unwrap().push(String::from_utf8_lossy(id).into_owned());
            let waiting = self.waiting.fetch_add(1, Ordering::Relaxed) + 1;
            self.most.fetch_max(waiting, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            Ok(Receipt::new(message.destination, None))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_more_are_in_flight_than_allowed_and_none_beyond_the_lease() {
        let (slow, deadline) = (Slow::default(), Duration::from_secs(5));
        let line = Line::new(Box::new(slow.clone()), deadline, 10);
        let (events, run) = run(100);
        // Ten a second; the last that the lease covers begin after five seconds.
        let answers = said(&line, &events, &run, 2 * deadline).await;
        assert_eq!(slow.most.load(Ordering::Relaxed), 10);
        assert_eq!(answers.iter().filter(|said| said.is_sent()).count(), 60);
    }

    #[tokio::test(start_paused = true)]
    async fn events_begin_in_their_order_however_many_there_are() {
        let slow = Slow::default();
        let line = Line::new(Box::new(slow.clone()), Duration::from_secs(5), 300);
        let (events, run) = run(1000);
        let answers = said(&line, &events, &run, LEASE).await;
        assert_eq!(answers.len(), 1000);
        let asked = slow.asked.lock().unwrap();
        assert!(asked.iter().eq(events.iter().map(|event| &event.id)), "{asked:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_renewal_lets_no_event_overtake_one_that_the_lease_did_not_cover() {
        let (second, is_over) = (Duration::from_secs(1), AtomicBool::new(false));
        let line = Line::new(Box::new(Slow::default()), 5 * second, 10);
        let (events, hold, progress) = (run(2).0, Hold::begin(5 * second), Progress::default());
        tokio::time::advance(second).await;
        assert!(line.send(&events[0], &hold, &is_over, &progress, &|| {}).await.0.is_none());
        hold.renewed_at(second);
        assert!(line.send(&events[1], &hold, &is_over, &progress, &|| {}).await.0.is_none());
        assert!(matches!(
            line.send(&events[1], &hold, &AtomicBool::new(false), &progress, &|| {}).await,
            (Some(Ok(())), false)
        ));
    }

    /// So many events that need not wait for each other.
    fn run(count: usize) -> (Vec<Claimed>, Run) {
        let event = |id: usize| Claimed::new(id.to_string(), Destination::new("x"), Message::new("{}"));
        ((0..count).map(event).collect(), Run { events: (0..count).collect(), one_by_one: false })
    }

    const LEASE: Duration = Duration::from_secs(60);

    /// What comes of a run under a new lease.
    async fn said(line: &Line, events: &[Claimed], run: &Run, lease: Duration) -> Vec<Said> {
        let progress = Progress::default();
        line.run(run, events, &Hold::begin(lease), &progress).await;
        assert_eq!(progress.queued.load(Ordering::Relaxed), 0);
        progress.news()
    }

    #[tokio::test(start_paused = true)]
    async fn what_had_no_answer_goes_alone_until_as_many_have_one() {
        let line = Line::new(Box::new(Nobody), Duration::from_secs(1), 10);
        let turn = line.turn().await;
        assert!(!turn.is_alone());
        line.learn(false, &[Said::answered(0), Said::unanswered(0), Said::unanswered(0)]);
        assert!(line.signal.is_up(), "somebody had an answer");
        line.learn(false, &[Said::unanswered(0)]);
        assert!(line.signal.is_up(), "somebody had an answer before");
        drop(turn);
        for _ in 0..3 {
            let turn = line.turn().await;
            assert!(turn.is_alone());
            line.learn(true, &[Said::answered(0)]);
        }
        assert!(!line.turn().await.is_alone());
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_destination_puts_nobody_in_doubt_and_comes_back_from_the_siding() {
        let line = Line::new(Box::new(Nobody), Duration::from_secs(10), 10);
        let (events, run) = run(1);
        line.learn(false, &said(&line, &events, &run, LEASE).await);
        assert_eq!(line.silent().all(), [Place::One(Destination::new("x"))]);
        assert!(!line.signal.is_up() && !line.turn().await.is_alone());
        let siding = line.siding(Box::new(Slow::default()), 10);
        let answers = said(&siding, &events, &run, LEASE).await;
        siding.learn(false, &answers);
        siding.silent().learn(&events, &answers);
        assert!(line.signal.is_up() && line.silent().all().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn what_takes_long_takes_no_room_from_others() {
        let line = Line::new(Box::new(Nobody), Duration::from_secs(30), 1);
        let (events, run) = run(1);
        let begun = Instant::now();
        let both = futures_util::future::join(said(&line, &events, &run, LEASE), async {
            drop(line.window.acquire().await.unwrap());
            begun.elapsed()
        });
        assert!(both.await.1 < Duration::from_secs(30));
    }

    #[tokio::test(start_paused = true)]
    async fn while_nobody_answers_the_pauses_grow() {
        let line = Line::new(Box::new(Nobody), Duration::from_secs(1), 10);
        line.learn(false, &[Said::unanswered(0)]);
        assert!(!line.signal.is_up());
        for _ in 0..10 {
            drop(line.turn().await);
            line.learn(true, &[Said::unanswered(0)]);
        }
        let begun = Instant::now();
        drop(line.turn().await);
        assert!(begun.elapsed() >= LONGEST_PAUSE / 2);
        line.learn(true, &[Said::answered(0)]);
        assert!(line.signal.is_up());
        assert!(!line.turn().await.is_alone());
    }
}
