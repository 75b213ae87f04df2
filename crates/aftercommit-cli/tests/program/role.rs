//! Follows a run's steps, and signals it and its current child process.

use std::io::BufRead;
use std::process::Child;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::run::Home;

/// Appends lines of stderr to `read` until one starts with `step`.
pub(crate) fn read_until(stderr: &mut impl BufRead, read: &mut String, step: &str) {
    while !read.lines().any(|line| line.starts_with(step)) {
        assert!(
            stderr.read_line(read).unwrap() > 0,
            "exited early; if a server is missing: `cargo xtask services up`\n{read}"
        );
    }
}

/// Signals the run's current child. The run is suspended meanwhile, so that it cannot replace the child.
pub(crate) fn signal_role(home: &Home, run: &Child, signal: Signal) -> Pid {
    let end = Instant::now() + Duration::from_secs(30);
    loop {
        let suspended = Suspended::new(run);
        if let Some(role) = role_of(home) {
            kill_process(role, signal).unwrap();
            return role;
        }
        drop(suspended);
        assert!(Instant::now() < end, "no child process found");
        // Let the run start a child.
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn role_of(home: &Home) -> Option<Pid> {
    // A child that was just forked still has its parent's command line.
    let is_role = |pid: &String| {
        let command = std::fs::read(format!("/proc/{pid}/cmdline"));
        command.is_ok_and(|command| command.ends_with(b"\0role\0"))
    };
    let role = home.processes().into_iter().find(is_role)?;
    Pid::from_raw(role.parse().unwrap())
}

/// Suspends a run until dropped.
pub(crate) struct Suspended(Pid);

impl Suspended {
    pub(crate) fn new(run: &Child) -> Self {
        let run = Pid::from_child(run);
        kill_process(run, Signal::STOP).unwrap();
        Self(run)
    }
}

impl Drop for Suspended {
    fn drop(&mut self) {
        // Fails only if the process has exited.
        let _ = kill_process(self.0, Signal::CONT);
    }
}
