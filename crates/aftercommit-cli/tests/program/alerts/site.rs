//! Consumers and relays on one database, as Prometheus and an operator see them.

use std::collections::BTreeSet;

use rustix::process::Signal;
use serde_json::json;

use super::rules::{Scrape, firing, runbook, scrape};
use crate::database::Database;
use crate::job::Job;
use crate::run::Output;
use crate::service::{Service, eventually_within};

/// The default settings, which store failures in the database.
pub(super) const STORED: &str = "";

pub(super) struct Site {
    /// Each target's address, and its process unless that was killed.
    pub(super) targets: Vec<(String, Option<Service>)>,
    pub(super) job: Job,
    pub(super) database: Database,
    pub(super) broker: String,
    minutes: Vec<Scrape>,
    alert: &'static str,
}

impl Site {
    /// A message fails until its account exists.
    pub(super) fn new(alert: &'static str) -> Self {
        let database = Database::new();
        let schema = "CREATE TABLE accounts (id text PRIMARY KEY); INSERT INTO accounts VALUES ('open'); \
            CREATE TABLE entries (account text REFERENCES accounts)";
        let (job, broker) = (Job::new(Some(database.url()), schema, ""), "sqlqueue:queue.db".to_owned());
        Self { targets: Vec::new(), job, database, broker, minutes: Vec::new(), alert }
    }

    /// It prunes only with a `retention`, because a retired source would add a finding to the one under test.
    pub(super) fn consume(&mut self, config: &str) -> &mut Self {
        let pruning = if config.contains("retention") { "" } else { "prune = false" };
        self.job.configure(&format!(
            "id = '/id'\n{pruning}\n{config}\n[on.'*']\nparams.account.text = '/account'\n\
             sql = 'INSERT INTO entries VALUES (:account)'"
        ));
        self.start(&["consume", "--config", "c.toml"])
    }

    pub(super) fn relay(&mut self) -> &mut Self {
        self.start(&["relay", "--database", &self.database.url()])
    }

    /// Returns once its first heartbeat is recorded.
    pub(super) fn start(&mut self, arguments: &[&str]) -> &mut Self {
        let now = self.job.rows("SELECT now()::text").remove(0);
        let options = ["--broker", &self.broker, "--listen", "127.0.0.1:0"];
        let mut process = Service::start(&self.job.home, &[arguments, &options].concat());
        process.until_logged("press Ctrl-C");
        let table = if arguments[0] == "relay" { "outbox_relays" } else { "inbox_instances" };
        self.until_rows(&format!("{table} WHERE started_at > '{now}' LIMIT 1"), 1);
        self.targets.push((process.address(), Some(process)));
        self
    }

    pub(super) fn signal_oldest(&mut self, signal: Signal) -> &mut Self {
        self.targets[0].1.as_ref().unwrap().signal(signal);
        self
    }

    /// Shuts the oldest process down, and removes it from service discovery.
    pub(super) fn stop_oldest(&mut self) -> &mut Self {
        self.targets.remove(0).1.map(Service::stop);
        self
    }

    pub(super) fn publish(&mut self, account: &str, count: usize) -> &mut Self {
        let line = |_| json!({ "id": uuid::Uuid::new_v4().to_string(), "account": account }).to_string();
        self.job.publish((0..count).map(line), &["--broker", &self.broker]);
        self
    }

    pub(super) fn sql(&mut self, sql: &str) -> &mut Self {
        self.job.rows(sql);
        self
    }

    pub(super) fn until_rows(&mut self, from: &str, count: usize) -> &mut Self {
        self.job.until_rows(from, count);
        self
    }

    pub(super) fn until_all_logged(&mut self, text: &str) -> &mut Self {
        for process in self.targets.iter_mut().flat_map(|(_, process)| process) {
            process.until_logged(text);
        }
        self
    }

    pub(super) fn run(&self, command: &str) -> Output {
        let words = command.split(' ').map(|word| match word {
            "NAME" => "c",
            "SOURCE" => "s",
            "NEW" => "t",
            "FILE" => "c.toml",
            "URL" => &self.job.database,
            word => word,
        });
        self.job.home.run(&Vec::from_iter(words.chain(["--database", &self.job.database])))
    }

    fn scrape(&self) -> Scrape {
        self.targets.iter().flat_map(|(address, _)| scrape(address)).collect()
    }

    /// Lets Prometheus see the first scrape that meets the condition for this many minutes, and returns the alerts in that time.
    pub(super) fn watch(&mut self, minutes: usize, condition: impl Fn(&Scrape) -> bool) -> BTreeSet<String> {
        let mut last = Scrape::new();
        let is_met = eventually_within(180, || {
            last = self.scrape();
            condition(&last)
        });
        let logs = String::from_iter(self.targets.iter().flat_map(|it| &it.1).map(Service::log));
        assert!(is_met, "{}\n{logs}", self.run("status").all());
        self.minutes.extend(vec![last; minutes]);
        firing(&self.minutes, minutes)
    }

    /// Waits for the finding, checks that the alert fires, and that `status` shows this text for it.
    pub(super) fn fires(&mut self, kind: &str, text: &str) -> &mut Self {
        let label = format!("kind=\"{kind}\"");
        let alerts = self.watch(20, |scrape| scrape.keys().any(|series| series.contains(&label)));
        assert!(alerts.contains(self.alert), "{alerts:?}");
        let status = self.run("status --json").expect(if kind == "unknown" { 3 } else { 1 }).json();
        let findings = status.at("/findings").as_array().unwrap();
        assert!(
            findings.iter().any(|it| it["kind"] == kind && it.to_string().contains(text)),
            "{findings:?}"
        );
        self
    }

    pub(super) fn follow_runbook(&mut self) -> &mut Self {
        for command in runbook(self.alert) {
            let output = self.run(&command);
            assert!(
                output.code == 0 || command == "status" && output.code == 1,
                "{command}: {}",
                output.all()
            );
        }
        self
    }

    /// Waits until nothing is wrong, and checks that no alert fires from then on.
    pub(super) fn clears(&mut self) -> &mut Self {
        let is_wrong = |(series, value): (&String, &String)| {
            series.starts_with("aftercommit_finding{")
                || series.starts_with("aftercommit_ready{") && value == "0"
        };
        assert_eq!(self.watch(20, |scrape| !scrape.iter().any(is_wrong)), BTreeSet::new());
        self
    }
}
