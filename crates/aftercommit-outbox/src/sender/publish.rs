//! Publishes events and waits for the broker's confirmations.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};

use aftercommit_core::PublishError;
use futures_util::future::join_all;
use tokio::task::unconstrained;

use crate::lane::lease::Hold;
use crate::sender::Line;
use crate::sender::ordering::Run;
use crate::sender::outcome::{Progress, Said};
use crate::store::Claimed;

impl Line {
    /// Sends a run of events, and says what comes of each. One is not sent when one ahead of it did not leave, or when the lease
    /// does not cover another publish.
    pub(crate) async fn run(&self, run: &Run, events: &[Claimed], hold: &Hold, progress: &Progress) {
        let is_over = AtomicBool::new(false);
        // `end` is called, once, as soon as it is known that what comes behind is not to leave now.
        let send = async |place: usize, end: &(dyn Fn() + Sync)| {
            let (answer, is_slow) = self.send(&events[place], hold, &is_over, progress, end).await;
            let has_left = matches!(answer, Some(Ok(())));
            progress.say(Said { place, answer });
            if !has_left && !is_slow {
                end();
            }
            has_left && !is_slow
        };
        if !run.one_by_one {
            // They begin in their order, which is that of room to send. A task whose budget ends among them would go on with
            // the last one.
            unconstrained(join_all(run.events.iter().map(|place| send(*place, &|| {})))).await;
            return;
        }
        let mut rest = &run.events[..];
        while let [place, behind @ ..] = rest {
            let end = || behind.iter().for_each(|place| progress.say(Said::nothing(*place)));
            if !send(*place, &end).await {
                return;
            }
            rest = behind;
        }
    }

    /// Sends one event when there is room and waits for the answer, if it may go and the lease lasts. If not the run is over: a lease
    /// that is renewed later must not let the next event overtake this one. Answers too whether it was slow, in which case
    /// `when_slow` was called.
    pub(super) async fn send(
        &self,
        event: &Claimed,
        hold: &Hold,
        is_over: &AtomicBool,
        progress: &Progress,
        when_slow: &(dyn Fn() + Sync),
    ) -> (Option<Result<(), PublishError>>, bool) {
        progress.queued.fetch_add(1, Ordering::Relaxed);
        let window = if progress.were_refused { &self.window_of_refused } else { &self.window };
        let room = window.acquire().await;
        progress.queued.fetch_sub(1, Ordering::Relaxed);
        // It came along behind another one, or others have found out meanwhile.
        let is_for_the_siding = !self.is_siding && self.silent.has(&event.destination);
        let is_in_doubt = !progress.is_alone && self.doubt().alone > 0;
        let is_late = progress.stop.is_cancelled() || !hold.covers(self.deadline);
        if is_over.load(Ordering::Relaxed) || is_for_the_siding || is_in_doubt || is_late {
            is_over.store(true, Ordering::Relaxed);
            return (None, false);
        }
        let publishing = tokio::time::timeout(self.deadline, self.publisher.publish(event.outgoing()));
        let mut publishing = pin!(publishing);
        let soon = tokio::time::timeout(self.slow_after, &mut publishing).await;
        let is_slow = soon.is_err();
        let answer = if let Ok(answer) = soon {
            answer
        } else {
            let waiting = self.silent.wait_for(&event.destination);
            // Others need not wait for it.
            when_slow();
            drop(room);
            let answer = publishing.await;
            waiting.end(matches!(answer, Ok(Ok(_))));
            answer
        };
        let answer = match answer {
            Ok(answer) => answer.map(drop),
            Err(_) => Err(PublishError::Unknown {
                destination: event.destination.clone(),
                reason: format!("no answer within {:?}", self.deadline),
                source: None,
            }),
        };
        (Some(answer), is_slow)
    }
}
