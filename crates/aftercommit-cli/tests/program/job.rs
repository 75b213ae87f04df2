//! A consumer's config file with its queue file and database.

use crate::run::{Home, Output};
use crate::service::{Service, count, query, until};

pub(crate) struct Job {
    pub(crate) home: Home,
    pub(crate) database: String,
}

impl Job {
    pub(crate) fn new(database: Option<String>, schema: &str, config: &str) -> Self {
        let home = Home::new();
        let database = database.unwrap_or_else(|| home.url("sqlite", "shop.db"));
        query(&database, schema);
        let job = Self { home, database };
        job.configure(config);
        job
    }

    pub(crate) fn configure(&self, config: &str) {
        self.configure_for(&self.database, config);
    }

    /// The consumer uses another URL than the test's queries.
    pub(crate) fn configure_for(&self, database: &str, config: &str) {
        let has_source = config.contains("source =") || config.contains("topics =");
        let source = if has_source { "" } else { "source = 's'" };
        let common =
            format!("consumer = 'c'\nbroker = 'sqlqueue:queue.db'\ndatabase = '{database}'\n{source}");
        self.home.write("c.toml", format!("{common}\n{config}"));
    }

    /// Runs a command with the config file.
    pub(crate) fn run(&self, line: &str) -> Output {
        self.home.run_line(line, &["--config", "c.toml"])
    }

    /// Runs a command with the database's URL, and no config file.
    pub(crate) fn run_on_database(&self, line: &str) -> Output {
        self.home.run_line(line, &["--database", &self.database])
    }

    /// Runs `consume --try` on these samples.
    pub(crate) fn try_samples(&self, samples: &str) -> Output {
        self.home.write("sample.json", samples);
        self.run("consume --try sample.json")
    }

    /// Publishes without the config file, which would check the lines and give them keys.
    pub(crate) fn publish_unchecked(&self, source: &str, lines: &str) {
        self.home.write("in.jsonl", lines);
        self.home
            .run_line("publish in.jsonl --broker sqlqueue:queue.db --random-ids", &["--to", source])
            .expect(0);
    }

    /// Returns the warnings.
    pub(crate) fn publish(&self, lines: impl IntoIterator<Item = String>, options: &[&str]) -> String {
        self.home.write("in.jsonl", Vec::from_iter(lines).join("\n"));
        self.home.run(&[&["publish", "in.jsonl", "--config", "c.toml"], options].concat()).expect(0).err
    }

    pub(crate) fn start(&self, options: &[&str]) -> Service {
        let mut consumer =
            Service::start(&self.home, &[&["consume", "--config", "c.toml"], options].concat());
        consumer.until_logged("consuming from");
        consumer
    }

    pub(crate) fn rows(&self, sql: &str) -> Vec<String> {
        query(&self.database, sql)
    }

    pub(crate) fn count(&self, from: &str) -> usize {
        count(&self.database, from)
    }

    pub(crate) fn until_rows(&self, from: &str, count: usize) {
        until(&format!("{count} rows in {from}"), || self.count(from) == count);
    }
}
