//! Debezium itself, with the example's connector, through a random workload, migrations and kills.

mod causes;
mod replica;

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use test_servers::services::{connect, kafka, postgres};

use self::replica::Replica;
use super::{count, example};
use crate::service::{eventually_within, query};

const CONNECTOR: &str = "shop";
const STEPS: u32 = 150;

/// Offsets are flushed only when the connector is removed, so a kill resends everything since then.
const WORKER: &str = "offset.flush.interval.ms=3600000\ntask.shutdown.graceful.timeout.ms=60000";

/// Extends the example's table. Without compression, a few kilobytes are a large value.
const COLUMNS: &str = "
    ADD sku text UNIQUE, ADD rank integer UNIQUE DEFERRABLE, ADD stock integer DEFAULT 7, ADD warranty interval,
    ADD tags text[], ALTER updated TYPE timestamp(3), ALTER description SET STORAGE EXTERNAL, ALTER tags SET STORAGE EXTERNAL";

/// The tables `products` and `offers`, which both sides have.
fn schema() -> String {
    let offers = "CREATE TABLE offers (LIKE products INCLUDING ALL)";
    format!("{}; ALTER TABLE products {COLUMNS}; {offers}", example("schema.sql"))
}

/// The number of messages that the topic would have without resends.
fn expected(original: &str, replica: &Replica) -> i64 {
    count(original, &format!("expected, generate_series(1, messages) WHERE relation = '{}'", replica.table))
}

struct Pipeline {
    replicas: [Replica; 2],
    worker: connect::Node,
    original: postgres::Node,
    operator: kafka::Operator,
    _kafka: kafka::Node,
    /// Advances with each use.
    seed: Cell<u32>,
}

impl Pipeline {
    fn start(seed: u16) -> Self {
        let kafka = kafka::Node::start(Default::default()).unwrap();
        let options = connect::NodeOptions { extra_config: WORKER, java: None };
        let mut pipeline = Self {
            replicas: [("products", 1), ("offers", 3)]
                .map(|(table, instances)| Replica::new(table, instances, &kafka)),
            worker: connect::Node::start(&kafka.bootstrap(), options).unwrap(),
            original: postgres::Node::start(postgres::NodeOptions { extra_config: "wal_level = logical" })
                .unwrap(),
            operator: kafka.operator().unwrap(),
            _kafka: kafka,
            seed: Cell::new(u32::from(seed) << 16),
        };
        query(&pipeline.original.url(), &format!("{}; {}", schema(), include_str!("debezium/workload.sql")));
        query(
            &pipeline.original.url(),
            &example("publication.sql").replace("TABLE products", "TABLE products, offers"),
        );
        pipeline.for_each_table(
            "CREATE TRIGGER rows AFTER INSERT OR UPDATE OR DELETE ON $table FOR EACH ROW EXECUTE FUNCTION expect();
             CREATE TRIGGER truncation AFTER TRUNCATE ON $table EXECUTE FUNCTION expect();
             SELECT setseed(0)::text; CALL copy_rows('$table', 300)",
        );
        // The connector creates the other topic, with one partition.
        pipeline.operator.create_topic(&pipeline.replicas[1].topic(), 6, &[]).unwrap();
        pipeline.add_connector();
        pipeline.until("the snapshot", |replica| pipeline.published(replica) == pipeline.expected(replica));
        assert_eq!(pipeline.operator.ends(&pipeline.replicas[0].topic()).unwrap().len(), 1);
        pipeline.replicas.iter_mut().for_each(|replica| replica.restart_with(""));
        pipeline
    }

    fn add_connector(&self) {
        let mut connector: Value = serde_json::from_str(&example("connector.json")).unwrap();
        let config = &mut connector["config"];
        config["database.port"] = json!(self.original.port().to_string());
        config["database.user"] = json!("aftercommit");
        config["database.dbname"] = json!("aftercommit");
        config["table.include.list"] = json!("public.products,public.offers");
        self.worker.add_connector(&connector).unwrap();
    }

    fn for_each_table(&self, sql: &str) {
        for replica in &self.replicas {
            query(&self.original.url(), &sql.replace("$table", replica.table));
        }
    }

    fn change(&self) {
        let seed = f64::from(self.seed.replace(self.seed.get() + 1)) / f64::from(u32::MAX);
        self.for_each_table(&format!("CALL change('$table', {STEPS}, {seed})"));
    }

    /// `mirror verify` reports nothing while both tables change, and then each kind of difference.
    fn compare(&self) {
        let url = self.original.url();
        let replicas = &self.replicas;
        let is_done = AtomicBool::new(false);
        let outputs = std::thread::scope(|scope| {
            scope.spawn(|| {
                for step in (0..u16::MAX).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                    let replica = &replicas[usize::from(step % 2)];
                    let seed = -f64::from(step) / f64::from(u16::MAX);
                    query(&url, &format!("CALL change('{}', 10, {seed})", replica.table));
                    // A comparison waits for the backlog, which on a busy machine would otherwise only grow.
                    eventually_within(120, || expected(&url, replica) - replica.applied() < 200);
                }
            });
            let outputs =
                Vec::from_iter(replicas.iter().cycle().take(6).map(|replica| replica.verify(&url, "30s")));
            is_done.store(true, Ordering::Relaxed);
            outputs
        });
        outputs.into_iter().for_each(|output| drop(output.expect(0)));
        self.for_each_table(
            "SELECT setseed(0)::text; CALL insert_row('$table', -70001); CALL insert_row('$table', -70002)",
        );
        self.until("the rows to damage", |replica| replica.has_row(-70001) && replica.has_row(-70002));
        for replica in &self.replicas {
            replica.verify(&url, "30s").expect(0);
            replica.execute("UPDATE $table SET name = name || '!' WHERE id = -70001; UPDATE $table SET id = -70003 WHERE id = -70002");
            let expected = [
                "1 missing, 1 surplus and 1 different",
                "different: id = -70001, in name",
                "missing: id = -70002",
                "surplus: id = -70003",
            ];
            replica.verify(&url, "2s").expect_prints(1, &expected);
            replica.execute("UPDATE $table SET name = left(name, -1) WHERE id = -70001; UPDATE $table SET id = -70002 WHERE id = -70003");
            replica.verify(&url, "2s").expect(0);
        }
    }

    fn expected(&self, replica: &Replica) -> i64 {
        expected(&self.original.url(), replica)
    }

    fn published(&self, replica: &Replica) -> i64 {
        self.operator.ends(&replica.topic()).map_or(0, |ends| ends.values().map(|ends| ends.stable).sum())
    }

    fn until(&self, what: &str, condition: impl Fn(&Replica) -> bool) {
        for replica in &self.replicas {
            let is_met = eventually_within(120, || condition(replica));
            assert!(
                is_met,
                "timed out waiting for {what}\n{:?}\n{}",
                self.worker.failure(CONNECTOR),
                replica.report()
            );
        }
    }

    /// Alters the originals, and each copy only after its mirror has paused because of `field`.
    fn migrate(&self, action: &str, field: &str) {
        self.change();
        self.for_each_table(&format!("ALTER TABLE $table {action}"));
        self.change();
        self.until(&format!("a pause for {field}"), |replica| replica.is_paused_for(field));
        self.replicas.iter().for_each(|replica| replica.alter(action));
    }

    /// Kills the connector while it publishes, and an instance of each mirror while it applies the resends.
    fn kill(&mut self) {
        let published = self.published(&self.replicas[1]);
        self.change();
        self.until("new messages", |_| self.published(&self.replicas[1]) > published);
        self.worker.kill().unwrap();
        self.change();
        self.worker.start_again().unwrap();
        self.until("the messages before the kill", |replica| replica.applied() == self.published(replica));
        let applied = self.replicas.each_ref().map(Replica::applied);
        self.add_connector();
        std::thread::scope(|scope| {
            for (replica, applied) in self.replicas.iter_mut().zip(applied) {
                scope.spawn(move || replica.kill_after(applied));
            }
        });
    }

    /// Compares the copies once they have every message. Later changes could otherwise hide a difference.
    fn verify(&mut self, phase: &str, expects_resends: bool) {
        let last = -i64::from(self.seed.get() % (1 << 16));
        self.for_each_table(&format!("SELECT setseed(0)::text; CALL insert_row('$table', {last})"));
        self.until("the last change", |replica| replica.has_row(last));
        self.worker.remove_connector(CONNECTOR).unwrap();
        self.until("the last message", |replica| replica.applied() == self.published(replica));
        let totals =
            self.replicas.each_ref().map(|replica| (self.published(replica), self.expected(replica)));
        for (replica, (published, expected)) in self.replicas.iter_mut().zip(totals) {
            let resent = published - expected - replica.resent;
            replica.resent += resent;
            println!("{phase}: {} has {published} messages, with {resent} new resends", replica.table);
            assert!(if expects_resends { resent >= STEPS.into() } else { resent == 0 }, "{resent} resends");
            replica.assert_equals(&self.original.url());
        }
        self.add_connector();
    }

    fn kill_and_verify(&mut self, phase: &str) {
        self.kill();
        self.verify(phase, true);
    }
}

impl Drop for Pipeline {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("Kafka Connect:\n{}", self.worker.log().unwrap_or_default());
        }
    }
}

#[test]
fn copies_equal_the_originals_through_migrations_and_kills() {
    let seed = std::env::var("AFTERCOMMIT_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("AFTERCOMMIT_SEED={seed}");
    let mut pipeline = Pipeline::start(seed);
    pipeline.change();
    pipeline.verify("snapshot and changes", false);

    pipeline.migrate("ADD colour text", "colour");
    pipeline.kill_and_verify("added column");

    pipeline.migrate("ALTER price TYPE numeric(14, 4)", "price");
    pipeline.migrate("ALTER updated TYPE timestamp(6)", "updated");
    pipeline.kill_and_verify("scale and time precision");

    // Resends and other partitions still have the old fields, so the config has to name them.
    pipeline.migrate("RENAME name TO title", "title");
    pipeline.for_each_table("ALTER TABLE $table DROP released");
    for replica in &mut pipeline.replicas {
        replica.restart_with("rename = { name = 'title' }\nexclude = ['released']");
        replica.alter("DROP released");
    }
    pipeline.kill_and_verify("renamed and dropped columns");

    pipeline.change();
    query(&pipeline.original.url(), "TRUNCATE products");
    pipeline.change();
    pipeline.kill_and_verify("truncation");
}

#[test]
fn comparison_ignores_a_live_workload_and_finds_each_difference() {
    Pipeline::start(1).compare();
}
