//! The steps of experiments: publishing, crashing, freezing and draining.

use std::time::Duration;

use aftercommit_diagnostics::command::CommandError;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::Harness;
use crate::broker::QueueState;
use crate::error::failed;
use crate::plan::Crash;
use crate::process::{Process, TIMEOUT};
use crate::role::{Assignment, CRASH_EXIT_CODE, Consume, Role};
use crate::tally::{Tally, has_unfinished};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A consumer that logs nothing for this long, with an empty queue, has finished.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

impl Harness<'_> {
    async fn start(&self, role: Role) -> Result<Process, CommandError> {
        Process::start(&self.program, &Assignment { ctx: self.ctx.clone(), role }).await
    }

    fn record(&self, tally: &mut Tally, line: crate::LogLine) {
        self.watch.line(&line);
        tally.add(line);
        self.progress.delivered(tally.received);
    }

    async fn run_to_exit(&self, role: Role, tally: &mut Tally) -> Result<i32, CommandError> {
        self.wait_for(self.start(role).await?, tally).await
    }

    async fn wait_for(&self, mut process: Process, tally: &mut Tally) -> Result<i32, CommandError> {
        while let Some(line) = process.line_or_timeout().await? {
            self.record(tally, line);
        }
        process.exit_code().await
    }

    /// Runs a producer or relay to its end, and returns its exit code.
    pub(crate) async fn publish(&self, role: Role, tally: &mut Tally) -> Result<i32, CommandError> {
        let is_relay = matches!(role, Role::Relay { .. });
        self.progress.set_activity(if is_relay {
            "waiting for the crashed relay's lease"
        } else {
            "publishing"
        });
        let name = role.name();
        match self.run_to_exit(role, tally).await? {
            0 => Ok(0),
            code => Err(failed(format!("the {name} {}", describe_exit(code)))),
        }
    }

    /// Runs a consumer until its injected crash, and returns its exit code.
    pub(crate) async fn crash(
        &self,
        role: Consume,
        crash: Crash,
        tally: &mut Tally,
    ) -> Result<i32, CommandError> {
        self.run_to_crash(Role::Consumer(Consume { crash: Some(crash), ..role }), tally).await
    }

    /// Runs a process until its injected crash, and returns its exit code.
    pub(crate) async fn run_to_crash(&self, role: Role, tally: &mut Tally) -> Result<i32, CommandError> {
        let (name, before) = (role.name(), tally.crashes);
        let is_consumer = matches!(role, Role::Consumer(_));
        self.progress.set_activity(if is_consumer {
            "waiting for a consumer to crash"
        } else {
            "publishing"
        });
        let code = self.run_to_exit(role, tally).await?;
        if code != i32::from(CRASH_EXIT_CODE) {
            return Err(failed(format!("the {name} that was meant to crash {}", describe_exit(code))));
        }
        // SIGKILL gives the same code.
        if tally.crashes == before {
            return Err(failed(format!("the {name} was killed externally before its crash point")));
        }
        Ok(code)
    }

    /// Starts a lease holder, and waits until its handler runs.
    pub(crate) async fn start_holder(&self, role: Role, tally: &mut Tally) -> Result<Process, CommandError> {
        self.progress.set_activity("waiting for a consumer to acquire the lease");
        let mut process = self.start(role).await?;
        let Some(line) = process.line_or_timeout().await? else {
            return Err(failed(format!("the lease holder {}", describe_exit(process.exit_code().await?))));
        };
        self.record(tally, line);
        Ok(process)
    }

    /// Freezes a process at a moment when it holds no SQLite write lock, which would block every other process.
    pub(crate) async fn freeze(&self, process: &Process) -> Result<(), CommandError> {
        const ATTEMPTS: usize = 5;
        for _ in 0..ATTEMPTS {
            process.freeze().await;
            if self.db.is_writable().await && self.admin.is_writable().await {
                return Ok(());
            }
            process.resume();
            sleep(POLL_INTERVAL).await;
        }
        Err(failed(format!(
            "the database or queue was not writable in any of {ATTEMPTS} attempts to freeze the holder"
        )))
    }

    /// Lets a holder's handler return, resuming the process if it is frozen. Returns its exit code.
    pub(crate) async fn stop_holder(&self, process: Process, tally: &mut Tally) -> Result<i32, CommandError> {
        self.progress.set_activity("waiting for a lease holder to finish");
        process.terminate();
        process.resume();
        self.wait_for(process, tally).await
    }

    /// Waits until the broker has noticed the consumer's exit and released its messages.
    pub(crate) async fn wait_until_idle(&self) -> Result<QueueState, CommandError> {
        let end = Instant::now() + TIMEOUT;
        loop {
            let state = self.admin.inspect().await?;
            if !state.held {
                return Ok(state);
            }
            if Instant::now() > end {
                return Err(failed(format!(
                    "{} still has a consumer or unsettled messages {TIMEOUT:?} after its consumer exited",
                    self.ctx.queue()
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Like [`drain`](Self::drain), but a non-zero exit code is an error, so that unprocessed messages are not counted
    /// as lost.
    pub(crate) async fn drain_cleanly(&self, role: Consume, tally: &mut Tally) -> Result<(), CommandError> {
        match self.drain(role, tally).await? {
            0 => Ok(()),
            code => Err(failed(format!("the consumer draining the queue {}", describe_exit(code)))),
        }
    }

    /// Runs consumers until the queue is empty, and returns the last one's exit code.
    pub(crate) async fn drain(&self, role: Consume, tally: &mut Tally) -> Result<i32, CommandError> {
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

    /// With `has_backlog`, waits for the consumer's first log line. The queue looks empty while a message is in flight,
    /// and stopping the consumer then would release the message again.
    async fn drain_once(
        &self,
        role: Consume,
        has_backlog: bool,
        tally: &mut Tally,
    ) -> Result<i32, CommandError> {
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
                        return Err(failed(format!("a consumer logged nothing for {TIMEOUT:?}")));
                    }
                    let quiet = tally.done >= tally.published || last.elapsed() > IDLE_TIMEOUT;
                    let is_due = !has_backlog || tally.lines.len() > before;
                    // Never stop it during a delivery, however slow the database is.
                    let may_end = !is_stopping && is_due && quiet && !has_unfinished(&tally.lines[before..]);
                    if may_end && self.admin.inspect().await?.ready == 0 {
                        process.terminate();
                        is_stopping = true;
                    }
                }
            }
        }
    }
}

/// Describes an unexpected exit code.
fn describe_exit(code: i32) -> String {
    match code {
        // The lab sends no fatal signal to a process that is still working.
        129.. => format!("was killed externally by signal {}", code - 128),
        _ => format!("exited with code {code}; see its output above"),
    }
}
