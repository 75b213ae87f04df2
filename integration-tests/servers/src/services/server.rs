//! The life cycle that all servers have in common, whether shared or private.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use crate::error::{Error, Result};
use crate::process::{Process, spawn, tail};
use crate::wait::{self, Progress};

/// What distinguishes a [`Server`] from the others.
#[derive(Clone, Copy, Debug)]
pub struct Identity<'a> {
    /// The name used in messages and for the pid file.
    pub name: &'static str,
    /// The server's folder.
    pub folder: &'a Path,
    /// The main client port.
    pub port: u16,
}

/// A server process with its own folder for data, log and pid file.
///
/// An implementation needs only the three methods without a default.
///
/// # Errors
///
/// Starting fails if the server is not installed, a port is taken, or it is not ready in time; the error then includes
/// the end of its log. Stopping fails if the process cannot be signalled or does not exit.
pub trait Server {
    /// The server's name, folder and port.
    fn identity(&self) -> Identity<'_>;
    /// Checks the ports, writes the configuration, and returns the detached command that runs the server.
    fn prepare(&self, progress: Progress<'_>) -> Result<Command>;
    /// Succeeds if the server is serving requests.
    fn probe(&self) -> Result<()>;

    /// How long a start may take.
    fn start_timeout(&self) -> Duration {
        Duration::from_secs(120)
    }

    /// How long a stop may take before the process is killed.
    fn stop_timeout(&self) -> Duration {
        Duration::from_secs(60)
    }

    /// Called when a start finds the process already running.
    fn before_reuse(&self) -> Result<()> {
        Ok(())
    }

    /// Called at the end of each start, once the probe has succeeded.
    fn after_ready(&self) -> Result<()> {
        Ok(())
    }

    /// Shuts the server down gracefully, together with any auxiliary process.
    fn stop(&self) -> Result<()> {
        self.end(Signal::TERM)
    }

    /// Kills the server.
    fn kill(&self) -> Result<()> {
        self.end(Signal::KILL)
    }

    /// Starts the server unless it is running, and waits until it is ready.
    fn start(&self, progress: Progress<'_>) -> Result<()> {
        if let Some(running) = self.process() {
            self.before_reuse()?;
            let ready = await_ready(self, &running, progress);
            // A process that was just killed may still be exiting.
            if ready.is_ok() || running.is_alive() {
                return ready;
            }
        }
        let process = spawn(self.prepare(progress)?, &log(self))?;
        process.record(&pid_file(self))?;
        await_ready(self, &process, progress)
    }

    /// Sends the signal and waits for the process to exit.
    fn end(&self, signal: Signal) -> Result<()> {
        if let Some(process) = self.process() {
            process.end_or_kill(signal, self.stop_timeout())?;
        }
        Process::forget(&pid_file(self))
    }

    /// The server's process, if it is running.
    fn process(&self) -> Option<Process> {
        Process::recorded(&pid_file(self))
    }
}

fn await_ready(server: &(impl Server + ?Sized), process: &Process, progress: Progress<'_>) -> Result<()> {
    let Identity { name, port, .. } = server.identity();
    let ready = || {
        if process.is_alive() { Ok(server.probe().is_ok()) } else { Err(Error::new("the process exited")) }
    };
    wait::until(&format!("{name} on port {port}"), server.start_timeout(), progress, ready)
        .and_then(|()| server.after_ready())
        .map_err(|e| Error::new(format!("{name} failed to start: {e}\n{}", tail(&log(server)))))
}

pub(super) fn log(server: &(impl Server + ?Sized)) -> PathBuf {
    server.identity().folder.join("server.log")
}

fn pid_file(server: &(impl Server + ?Sized)) -> PathBuf {
    let Identity { name, folder, .. } = server.identity();
    folder.join(format!("{name}.pid"))
}
