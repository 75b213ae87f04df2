//! The events of one claim on their way, and what becomes of each.
//!
//! An answer that takes long holds up nothing but its own event: the others are written down meanwhile, and the lane goes on
//! with its next claim.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::lane::lease::{Hold, Renewal};
use crate::lane::record::OnFailed;
use crate::lane::scan::Again;
use crate::relay::retrying_store::Desk;
use crate::relay::settings::Settings;
use crate::sender::ordering::runs;
use crate::sender::outcome::{Progress, Said};
use crate::sender::{Line, Turn};
use crate::store::{Claimed, OutboxStore, Token};

/// How often it is written down what has an answer while others have none.
const PATIENCE: Duration = Duration::from_millis(500);

pub(crate) struct Shipment<S> {
    pub(crate) desk: Desk<S>,
    pub(crate) line: Arc<Line>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) on_failed: Option<OnFailed>,
    pub(crate) token: Token,
    pub(crate) hold: Hold,
    pub(crate) events: Vec<Claimed>,
    pub(crate) again: Again,
    /// What its lane is for.
    pub(crate) refused: Option<bool>,
    pub(crate) refusals: Arc<Notify>,
}

impl<S: OutboxStore> Shipment<S> {
    /// Sends the events, and holds them until it is written down what became of them. No transaction is open while the broker
    /// is waited for. `go_on` is told how many have an answer when others need not wait for the rest.
    pub(crate) async fn deliver(self, turn: Turn, go_on: oneshot::Sender<usize>) {
        let runs = runs(&self.events, &self.settings.orders);
        let mut progress = Progress::new(turn.is_alone(), self.desk.stop.clone());
        progress.were_refused = self.refused == Some(true);
        let done = CancellationToken::new();
        let sending = async {
            let _done = done.clone().drop_guard();
            join_all(runs.iter().map(|run| self.line.run(run, &self.events, &self.hold, &progress))).await;
        };
        join(sending, self.follow(&progress, &done, turn, go_on)).await;
    }

    /// Writes down what is said, until all is.
    async fn follow(
        &self,
        progress: &Progress,
        done: &CancellationToken,
        turn: Turn,
        go_on: oneshot::Sender<usize>,
    ) {
        let (line, is_alone) = (&self.line, progress.is_alone);
        let mut waiting = Some((turn, go_on));
        let mut known: Vec<Said> = Vec::with_capacity(self.events.len());
        let mut renewal = Renewal::of(&self.hold);
        loop {
            let is_over = done.run_until_cancelled(tokio::time::sleep(PATIENCE)).await.is_none();
            let news = progress.news();
            line.learn(is_alone, &news);
            self.write_down(&news, is_alone || line.is_siding()).await;
            if waiting.is_none() && news.iter().any(|said| self.frees(said)) {
                // Lanes have looked in vain for it.
                self.again.tell();
            }
            known.extend(news);
            if is_over && line.is_siding() {
                line.silent().learn(&self.events, &known);
            }
            let none_is_queued = progress.queued.load(Ordering::Relaxed) == 0;
            if (is_over || none_is_queued && !(is_alone && self.is_in_doubt()))
                && let Some((_turn, go_on)) = waiting.take()
            {
                // The lane may have ended.
                let _ = go_on.send(known.iter().filter(|said| said.is_answered()).count());
            }
            if is_over {
                return;
            }
            renewal.renew(&self.desk, &self.token, || self.without_answer(&known)).await;
        }
    }

    /// Whether another event can be claimed for that, or this one again.
    fn frees(&self, said: &Said) -> bool {
        let has_left = matches!(said.answer, Some(Ok(())));
        !said.is_sent() || has_left && self.events[said.place].sequence.is_some()
    }

    /// Nothing else is to be under way with an event that may be to blame for silence.
    fn is_in_doubt(&self) -> bool {
        let silent = self.line.silent();
        self.events.iter().any(|event| !silent.has(&event.destination))
    }

    fn without_answer(&self, known: &[Said]) -> Vec<&str> {
        let mut open: Vec<_> = self.events.iter().map(|event| Some(event.id.as_str())).collect();
        known.iter().for_each(|said| open[said.place] = None);
        open.into_iter().flatten().collect()
    }
}

/// The shipments of a lane that are under way.
#[derive(Default)]
pub(crate) struct Shipments(JoinSet<()>);

impl Shipments {
    /// Sends a claim off, and waits until the next one need not wait for it. Answers how many events had an answer by then.
    pub(crate) async fn send<S: OutboxStore>(&mut self, shipment: Shipment<S>, turn: Turn) -> usize {
        let (go_on, may_go_on) = oneshot::channel();
        self.0.spawn(shipment.deliver(turn, go_on));
        // Without a word it panicked, which is found when it is waited for.
        may_go_on.await.unwrap_or_default()
    }

    /// Waits until no more than `most` are under way.
    ///
    /// # Panics
    /// When one did.
    pub(crate) async fn at_most(&mut self, most: usize) {
        loop {
            let is_waited_for = self.0.len() > most;
            let ended = if is_waited_for { self.0.join_next().await } else { self.0.try_join_next() };
            match ended {
                Some(Err(error)) if error.is_panic() => {
                    // What became of the others is to be written down.
                    while self.0.join_next().await.is_some() {}
                    resume_unwind(error.into_panic())
                }
                Some(_) => {}
                None => return,
            }
        }
    }
}
