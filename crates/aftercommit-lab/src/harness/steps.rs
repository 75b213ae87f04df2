//! What is done on a stage: publishing, dying, draining.

use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::Stage;
use crate::LabError;
use crate::broker::Sight;
use crate::plan::Crash;
use crate::process::{PATIENCE, Process};
use crate::role::{Assignment, Consume, HALTED, Part};
use crate::tally::{Tally, is_at_work};

/// How often the queue is looked at.
const LOOK: Duration = Duration::from_millis(50);
/// After so long without a line, a consumer at an empty queue has nothing left to do.
const QUIET: Duration = Duration::from_secs(3);

impl Stage<'_> {
    async fn start(&self, part: Part) -> Result<Process, LabError> {
        Process::start(&self.program, &Assignment { site: self.site.clone(), part }).await
    }

    fn note(&self, tally: &mut Tally, line: crate::LogLine) {
        self.watch.line(&line);
        tally.add(line);
        self.pulse.delivered(tally.received);
    }

    /// Runs a process to its end.
    async fn to_the_end(&self, part: Part, tally: &mut Tally) -> Result<i32, LabError> {
        self.wait_for(self.start(part).await?, tally).await
    }

    async fn wait_for(&self, mut process: Process, tally: &mut Tally) -> Result<i32, LabError> {
        while let Some(line) = process.line_in_time().await? {
            self.note(tally, line);
        }
        process.exit_code().await
    }

    /// Runs the producer; its exit code.
    pub(crate) async fn publish(&self, part: Part, tally: &mut Tally) -> Result<i32, LabError> {
        self.pulse.doing("publishing");
        match self.to_the_end(part, tally).await? {
            0 => Ok(0),
            code => Err(LabError::failed(format!("the producer {}", how(code)))),
        }
    }

    /// Runs a consumer that dies; its exit code.
    pub(crate) async fn crash(
        &self,
        part: Consume,
        crash: Crash,
        tally: &mut Tally,
    ) -> Result<i32, LabError> {
        let part = Consume { crash: Some(crash), ..part };
        let before = tally.crashes;
        self.pulse.doing("waiting for a consumer to die");
        let code = self.to_the_end(Part::Consumer(part), tally).await?;
        if code == i32::from(HALTED) && tally.crashes > before {
            return Ok(code);
        }
        if code == i32::from(HALTED) {
            // The same code as that of SIGKILL.
            return Err(LabError::failed(
                "the consumer that was to die was killed by somebody else before".to_owned(),
            ));
        }
        Err(LabError::failed(format!("the consumer that was to die {}", how(code))))
    }

    /// Starts a lease holder, and waits until its handler runs.
    pub(crate) async fn start_holder(&self, part: Part, tally: &mut Tally) -> Result<Process, LabError> {
        self.pulse.doing("waiting for a consumer to acquire the lease");
        let mut process = self.start(part).await?;
        let Some(line) = process.line_in_time().await? else {
            return Err(LabError::failed(format!("the lease holder {}", how(process.exit_code().await?))));
        };
        self.note(tally, line);
        Ok(process)
    }

    /// Freezes a process at a moment when it holds no SQLite write lock, which would block every other process.
    pub(crate) async fn freeze(&self, process: &Process) -> Result<(), LabError> {
        const TRIES: usize = 5;
        for _ in 0..TRIES {
            process.freeze().await;
            if self.ledger()?.is_writable().await && self.outside()?.is_writable().await {
                return Ok(());
            }
            process.resume();
            sleep(LOOK).await;
        }
        Err(LabError::failed(format!(
            "the database or the queue refused writes each of the {TRIES} times that the holder was frozen"
        )))
    }

    /// Lets a holder's handler return, whether it is frozen or not; its exit code.
    pub(crate) async fn stop_holder(&self, process: Process, tally: &mut Tally) -> Result<i32, LabError> {
        self.pulse.doing("waiting for a lease holder to finish");
        process.terminate();
        process.resume();
        self.wait_for(process, tally).await
    }

    /// Waits until nobody holds a message: the broker has heard of the consumer's end, and what it held is back.
    pub(crate) async fn at_rest(&self) -> Result<Sight, LabError> {
        let end = Instant::now() + PATIENCE;
        loop {
            let sight = self.outside()?.look().await?;
            if !sight.held {
                return Ok(sight);
            }
            if Instant::now() > end {
                return Err(LabError::failed(format!(
                    "{} is still held by somebody {PATIENCE:?} after its consumer ended",
                    self.site.queue()
                )));
            }
            sleep(LOOK).await;
        }
    }

    /// As [`drain`](Self::drain), where a consumer that did not end in good order is no finding: what it left in the queue
    /// is not lost.
    pub(crate) async fn drain_in_good_order(&self, part: Consume, tally: &mut Tally) -> Result<(), LabError> {
        match self.drain(part, tally).await? {
            0 => Ok(()),
            code => Err(LabError::failed(format!("the consumer that was to drain the queue {}", how(code)))),
        }
    }

    /// Runs consumers until nothing is left in the queue; the last one's exit code.
    pub(crate) async fn drain(&self, part: Consume, tally: &mut Tally) -> Result<i32, LabError> {
        self.pulse.doing("draining the queue");
        let mut is_left = false;
        loop {
            let code = self.drain_once(part.clone(), is_left, tally).await?;
            is_left = self.at_rest().await?.ready > 0;
            if code != 0 || !is_left {
                return Ok(code);
            }
        }
    }

    /// `is_left`: something is in the queue for sure. While it is in the consumer's hands the queue looks empty; told to end by
    /// then, it would give it back.
    async fn drain_once(&self, part: Consume, is_left: bool, tally: &mut Tally) -> Result<i32, LabError> {
        let before = tally.lines.len();
        let mut process = self.start(Part::Consumer(part)).await?;
        let mut looks = interval(LOOK);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut last, mut asked) = (Instant::now(), false);
        loop {
            tokio::select! {
                line = process.line() => match line? {
                    Some(line) => {
                        self.note(tally, line);
                        last = Instant::now();
                    }
                    None => return process.exit_code().await,
                },
                _ = looks.tick() => {
                    if last.elapsed() > PATIENCE {
                        return Err(LabError::failed(format!("a consumer said nothing for {PATIENCE:?}")));
                    }
                    let quiet = tally.done >= tally.published || last.elapsed() > QUIET;
                    let is_due = !is_left || tally.lines.len() > before;
                    // However long the database takes.
                    let may_end = !asked && is_due && quiet && !is_at_work(&tally.lines[before..]);
                    if may_end && self.outside()?.look().await?.ready == 0 {
                        process.terminate();
                        asked = true;
                    }
                }
            }
        }
    }
}

/// How a process ended that was to end otherwise.
fn how(code: i32) -> String {
    match code {
        // Nobody here sends signals to a process that is still at work.
        129.. => format!("was ended by somebody else, by signal {}", code - 128),
        _ => format!("ended with {code}, see above"),
    }
}
