//! The copy of one table, and the instances of its mirror.

use test_servers::services::kafka;

use crate::database::Database;
use crate::mirror::{consume, count, database, differences, example, is_paused_for, rows};
use crate::run::{Home, Output};
use crate::service::{Service, eventually_within, get, query};

pub(super) struct Replica {
    pub(super) table: &'static str,
    /// The number of resends in the topic at the last comparison.
    pub(super) resent: i64,
    size: usize,
    /// Each with the address of its endpoints.
    instances: Vec<(Service, String)>,
    bootstrap: String,
    database: Database,
    home: Home,
}

impl Replica {
    pub(super) fn new(table: &'static str, size: usize, kafka: &kafka::Node) -> Self {
        let (database, bootstrap) = (database(&super::schema()), kafka.bootstrap());
        Self { table, resent: 0, size, instances: Vec::new(), bootstrap, database, home: Home::new() }
    }

    pub(super) fn topic(&self) -> String {
        format!("shop.public.{}", self.table)
    }

    /// Kills all instances, and starts new ones with these additions to the example's config.
    pub(super) fn restart_with(&mut self, settings: &str) {
        self.instances.clear();
        let config =
            example("mirror.toml").replace("products_copy", self.table).replace("${TOPIC}", &self.topic())
                + settings;
        self.home.write("mirror.toml", config);
        (0..self.size).for_each(|_| self.add_instance());
    }

    fn add_instance(&mut self) {
        let mut command = consume(&self.home, &self.bootstrap, &self.database);
        let mut service = Service::spawn(&self.home, &mut command);
        service.until_logged("consuming from");
        let address = service.address();
        self.instances.push((service, address));
    }

    /// Replaces the oldest instance as soon as more than this many messages are applied.
    pub(super) fn kill_after(&mut self, applied: i64) {
        assert!(eventually_within(120, || self.applied() > applied), "no progress\n{}", self.report());
        drop(self.instances.remove(0));
        println!("killed a mirror of {} after {} messages", self.table, self.applied());
        self.add_instance();
    }

    pub(super) fn alter(&self, action: &str) {
        query(&self.database.url(), &format!("ALTER TABLE {} {action}", self.table));
    }

    pub(super) fn execute(&self, sql: &str) {
        query(&self.database.url(), &sql.replace("$table", self.table));
    }

    pub(super) fn verify(&self, original: &str, wait: &str) -> Output {
        let options = ["--original", original, "--database", &self.database.url(), "--wait", wait];
        self.home.run(&[&["mirror", "verify", "--config", "mirror.toml"][..], &options].concat())
    }

    pub(super) fn applied(&self) -> i64 {
        count(&self.database.url(), "inbox_messages")
    }

    pub(super) fn has_row(&self, id: i64) -> bool {
        count(&self.database.url(), &format!("{} WHERE id = {id}", self.table)) == 1
    }

    pub(super) fn is_paused_for(&self, field: &str) -> bool {
        self.instances.iter().any(|(service, address)| is_paused_for(service, address, field))
    }

    /// Waits, because changes that conflicted with other rows are applied after their messages are recorded.
    pub(super) fn assert_equals(&self, original: &str) {
        let original = rows(original, self.table);
        assert!(original.len() > 50, "the workload left only {} rows", original.len());
        let differences = || differences(&original, &rows(&self.database.url(), self.table));
        let is_equal = eventually_within(30, || differences().is_empty());
        assert!(is_equal, "{}\n{}", differences().join("\n"), self.report());
        let is_ready = || self.instances.iter().all(|(_, address)| get(address, "/readyz").0 == 200);
        assert!(eventually_within(60, is_ready), "an equal copy is not ready\n{}", self.report());
    }

    pub(super) fn report(&self) -> String {
        let describe = |(service, address): &(Service, String)| {
            format!("mirror of {}: {:?}\n{}", self.table, get(address, "/readyz"), service.log())
        };
        self.instances.iter().map(describe).collect()
    }
}
