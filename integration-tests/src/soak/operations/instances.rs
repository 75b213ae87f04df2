//! Deploys and scales the instances as an orchestrator does, waiting for each new one to become ready.

use std::path::PathBuf;
use std::time::Duration;

use super::instance::{HEALTH, READY};
use crate::soak::fleet::{Fleet, Role};
use crate::until::until;

const READY_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Instances {
    pub(super) fleet: Fleet,
    program: PathBuf,
    arguments: Vec<String>,
    /// Numbers in the fleet, which are also the instances' names. The oldest is first.
    running: Vec<usize>,
}

impl Instances {
    /// Starts three instances.
    pub(super) async fn start(program: PathBuf, arguments: &[&str]) -> Self {
        let arguments = arguments.iter().map(|&argument| argument.to_owned()).collect();
        let mut instances =
            Self { fleet: Fleet::start(&program, []), program, arguments, running: Vec::new() };
        instances.scale(3, 0).await;
        instances
    }

    pub(super) async fn deploy(&mut self, surge: bool) {
        let count = self.running.len();
        for _ in 0..count {
            self.scale(if surge { count + 1 } else { count - 1 }, 0).await;
            self.scale(count, 0).await;
        }
    }

    /// Starts instances, or stops those at the index `pick` gracefully.
    pub(super) async fn scale(&mut self, to: usize, pick: usize) {
        while self.running.len() > to {
            let number = self.running.remove(pick % self.running.len());
            self.fleet.stop_some(number..number + 1).await;
        }
        let first_new = self.running.len();
        while self.running.len() < to {
            self.add();
        }
        until("the new instances are ready", READY_TIMEOUT, || async {
            self.fleet.check_running().await;
            let health = self.health();
            health[first_new..]
                .iter()
                .all(|health| health == READY)
                .then_some(())
                .ok_or(format!("{health:?}"))
        })
        .await;
    }

    pub(super) async fn kill(&mut self, name: &str) {
        let at =
            self.running.iter().position(|number| number.to_string() == name).expect("a running instance");
        self.fleet.kill_permanently(self.running.remove(at)).await;
        self.add();
    }

    /// What each running instance last reported.
    pub(super) fn health(&self) -> Vec<String> {
        let last_reported = |number| {
            let log =
                std::fs::read_to_string(self.fleet.logs().join(format!("{number}.log"))).expect("a log");
            log.lines().rev().find_map(|line| line.strip_prefix(HEALTH)).unwrap_or("starting").to_owned()
        };
        self.running.iter().map(last_reported).collect()
    }

    fn add(&mut self) {
        self.running.push(self.fleet.len());
        let name = self.fleet.len().to_string();
        let command = self.arguments.iter().chain([&name]).cloned().collect();
        self.fleet.add(&self.program, Role { name, command });
    }
}
