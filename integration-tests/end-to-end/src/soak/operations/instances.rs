//! Deploys and scales the instances as an orchestrator does, waiting for each new one to become ready.

use std::sync::Arc;
use std::time::Duration;

use super::instance::{HEALTH, READY};
use crate::driver::Driver;

const READY_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Instances {
    driver: Arc<Driver>,
    arguments: Vec<String>,
    /// Numbers in the fleet, which are also the instances' names. The oldest is first.
    running: Vec<usize>,
}

impl Instances {
    /// Starts three instances.
    pub(super) async fn start(driver: Arc<Driver>, arguments: &[&str]) -> Self {
        let arguments = arguments.iter().map(|&argument| argument.to_owned()).collect();
        let mut instances = Self { driver, arguments, running: Vec::new() };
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
            self.driver.fleet.stop(number..number + 1).await;
        }
        let first_new = self.running.len();
        while self.running.len() < to {
            self.add();
        }
        let poll = || async {
            let health = self.health();
            if health[first_new..].iter().all(|it| it == READY) { Ok(()) } else { Err(format!("{health:?}")) }
        };
        self.driver.until("the new instances are ready", READY_TIMEOUT, poll).await;
    }

    pub(super) async fn kill(&mut self, name: &str) {
        let at =
            self.running.iter().position(|number| number.to_string() == name).expect("a running instance");
        self.driver.fleet.kill_permanently(self.running.remove(at)).await;
        self.add();
    }

    /// What each running instance last reported.
    pub(super) fn health(&self) -> Vec<String> {
        let last_reported = |number| {
            let log = std::fs::read_to_string(self.driver.fleet.logs().join(format!("{number}.log")))
                .expect("a log");
            log.lines().rev().find_map(|line| line.strip_prefix(HEALTH)).unwrap_or("starting").to_owned()
        };
        self.running.iter().map(last_reported).collect()
    }

    fn add(&mut self) {
        self.running.push(self.driver.fleet.len());
        let name = self.driver.fleet.len().to_string();
        let args = Vec::from_iter(self.arguments.iter().chain([&name]).map(String::as_str));
        self.driver.fleet.add(name.clone(), &args);
    }
}
