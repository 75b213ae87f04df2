//! A consumer's config file with its queue file and database.

use std::fs;

use crate::run::Home;
use crate::service::{Service, query};

pub(crate) struct Job {
    pub(crate) home: Home,
    pub(crate) database: String,
}

impl Job {
    pub(crate) fn new(database: Option<String>, schema: &str, config: &str) -> Self {
        let home = Home::new();
        let database = database.unwrap_or_else(|| format!("sqlite:{}", home.path("shop.db").display()));
        query(&database, schema);
        let job = Self { home, database };
        job.configure(config);
        job
    }

    pub(crate) fn configure(&self, config: &str) {
        let source = if config.contains("source =") { "" } else { "source = 's'" };
        let common =
            format!("consumer = 'c'\nbroker = 'sqlqueue:queue.db'\ndatabase = '{}'\n{source}", self.database);
        fs::write(self.home.path("c.toml"), format!("{common}\n{config}")).unwrap();
    }

    /// Returns the warnings.
    pub(crate) fn publish(&self, lines: impl IntoIterator<Item = String>, options: &[&str]) -> String {
        fs::write(self.home.path("in.jsonl"), Vec::from_iter(lines).join("\n")).unwrap();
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
}
