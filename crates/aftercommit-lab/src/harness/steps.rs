//! What is done on a stage: publishing, dying, draining.

use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::Harness;
use crate::LabError;
use crate::broker::QueueState;
use crate::plan::Crash;
use crate::process::{Process, TIMEOUT};
use crate::role::{Assignment, CRASH_EXIT_CODE, Consume, Role};
use crate::tally::{Tally, has_unfinished};

/// How often the queue is looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// After so long without a line, a consumer at an empty queue has nothing left to do.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

impl Harness<'_> {
    async fn start(&self, role: Role) -> Result<Process, LabError> {
        Process::start(&self.program, &Assignment { ctx: self.ctx.clone(), role }).await
    }

    fn record(&self, tally: &mut Tally, line: crate::LogLine) {
        self.watch.line(&line);
        tally.add(line);
        self.progress.delivered(tally.received);
    }

    /// Runs a process to its end.
    async fn run_to_exit(&self, role: Role, tally: &mut Tally) -> Result<i32, LabError> {
        self.wait_for(self.start(role).await?, tally).await
    }

    async fn wait_for(&self, mut process: Process, tally: &mut Tally) -> Result<i32, LabError> {
        while let Some(line) = process.line_or_timeout().await? {
            self.record(tally, line);
        }
        process.exit_code().await
    }

    /// Runs the producer; its exit code.
    pub(crate) async fn publish(&self, role: Role, tally: &mut Tally) -> Result<i32, LabError> {
        self.progress.set_activity("publishing");
        match self.run_to_exit(role, tally).await? {
            0 => Ok(0),
            code => Err(LabError::failed(format!("the producer {}", describe_exit(code)))),
        }
    }

    /// Runs a consumer that dies; its exit code.
    pub(crate) async fn crash(
        &self,
        role: Consume,
        crash: Crash,
        tally: &mut Tally,
    ) -> Result<i32, LabError> {
        let role = Consume { crash: Some(crash), ..role };
        let before = tally.crashes;
        self.progress.set_activity("waiting for a consumer to die");
        let code = self.run_to_exit(Role::Consumer(role), tally).await?;
        if code == i32::from(CRASH_EXIT_CODE) && tally.crashes > before {
            return Ok(code);
        }
        if code == i32::from(CRASH_EXIT_CODE) {
            // The same code as that of SIGKILL.
            return Err(LabError::failed(
                "the consumer that was to die was killed by somebody else before".to_owned(),
            ));
        }
        Err(LabError::failed(format!("the consumer that was to die {}", describe_exit(code))))
    }

    /// Starts a lease holder, and waits until its handler runs.
    pub(crate) async fn start_holder(&self, role: Role, tally: &mut Tally) -> Result<Process, LabError> {
        self.progress.set_activity("waiting for a consumer to acquire the lease");
        let mut process = self.start(role).await?;
        let Some(line) = process.line_or_timeout().await? else {
            return Err(LabError::failed(format!(
                "the lease holder {}",
                describe_exit(process.exit_code().await?)
            )));
        };
        self.record(tally, line);
        Ok(process)
    }

    /// Freezes a process at a moment when it holds no SQLite write lock, which would block every other process.
    pub(crate) async fn freeze(&self, process: &Process) -> Result<(), LabError> {
        const ATTEMPTS: usize = 5;
        for _ in 0..ATTEMPTS {
            process.freeze().await;
            if self.db()?.is_writable().await && self.admin()?.is_writable().await {
                return Ok(());
            }
            process.resume();
            sleep(POLL_INTERVAL).await;
        }
        Err(LabError::failed(format!(
            "the database or the queue refused writes each of the {ATTEMPTS} times that the holder was frozen"
        )))
    }

    /// Lets a holder's handler return, whether it is frozen or not; its exit code.
    pub(crate) async fn stop_holder(&self, process: Process, tally: &mut Tally) -> Result<i32, LabError> {
        self.progress.set_activity("waiting for a lease holder to finish");
        process.terminate();
        process.resume();
        self.wait_for(process, tally).await
    }

    /// Waits until nobody holds a message: the broker has heard of the consumer's end, and what it held is back.
    pub(crate) async fn wait_until_idle(&self) -> Result<QueueState, LabError> {
        let end = Instant::now() + TIMEOUT;
        loop {
            let state = self.admin()?.inspect().await?;
            if !state.held {
                return Ok(state);
            }
            if Instant::now() > end {
                return Err(LabError::failed(format!(
                    "{} is still held by somebody {TIMEOUT:?} after its consumer ended",
                    self.ctx.queue()
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// As [`drain`](Self::drain), where a consumer that did not end in good order is no finding: what it left in the queue
    /// is not lost.
    pub(crate) async fn drain_cleanly(&self, role: Consume, tally: &mut Tally) -> Result<(), LabError> {
        match self.drain(role, tally).await? {
            0 => Ok(()),
            code => Err(LabError::failed(format!(
                "the consumer that was to drain the queue {}",
                describe_exit(code)
            ))),
        }
    }

    /// Runs consumers until nothing is left in the queue; the last one's exit code.
    pub(crate) async fn drain(&self, role: Consume, tally: &mut Tally) -> Result<i32, LabError> {
        self.progress.set_activity("draining the queue");
        let mut has_backlog = false;
        loop {
            let code = self.drain_once(role.clone(), has_backlog, tally).await?;
            has_backlog = self.wait_until_idle().await?.ready > 0;
            if code != 0 || !has_backlog {
                return Ok(code);
            }
        }
    }

    /// `has_backlog`: something is in the queue for sure. While it is in the consumer's hands the queue looks empty; told to end by
    /// then, it would give it back.
    async fn drain_once(&self, role: Consume, has_backlog: bool, tally: &mut Tally) -> Result<i32, LabError> {
        let before = tally.lines.len();
        let mut process = self.start(Role::Consumer(role)).await?;
        let mut polls = interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut last, mut is_stopping) = (Instant::now(), false);
        loop {
            tokio::select! {
                line = process.line() => match line? {
                    Some(line) => {
                        self.record(tally, line);
                        last = Instant::now();
                    }
                    None => return process.exit_code().await,
                },
                _ = polls.tick() => {
                    if last.elapsed() > TIMEOUT {
                        return Err(LabError::failed(format!("a consumer said nothing for {TIMEOUT:?}")));
                    }
                    let quiet = tally.done >= tally.published || last.elapsed() > IDLE_TIMEOUT;
                    let is_due = !has_backlog || tally.lines.len() > before;
                    // However long the database takes.
                    let may_end = !is_stopping && is_due && quiet && !has_unfinished(&tally.lines[before..]);
                    if may_end && self.admin()?.inspect().await?.ready == 0 {
                        process.terminate();
                        is_stopping = true;
                    }
                }
            }
        }
    }
}

/// How a process ended that was to end otherwise.
fn describe_exit(code: i32) -> String {
    match code {
        // Nobody here sends signals to a process that is still at work.
        129.. => format!("was ended by somebody else, by signal {}", code - 128),
        _ => format!("ended with {code}, see above"),
    }
}
