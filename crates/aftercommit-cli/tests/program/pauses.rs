//! `consume` through broken deployments, and the commands that pause it and forget its sources.

use crate::job::Job;
use crate::run::Output;
use crate::service::{Service, get};

const CONFIG: &str = r#"source = "orders"
id = "/id"
retry = ["100ms", "100ms"]

[on."*"]
sql = "INSERT INTO orders (id, qty) VALUES (:id, :qty)"
params = { id.integer = "/id", qty = { integer = "/qty", optional = true } }
"#;

pub(crate) struct Deployment {
    job: Job,
    published: usize,
}

impl Deployment {
    pub(crate) fn new(database: Option<String>, settings: &str) -> Self {
        let schema = "CREATE TABLE orders (id int, qty int NOT NULL)";
        Self { job: Job::new(database, schema, &format!("{settings}\n{CONFIG}")), published: 0 }
    }

    fn start(&self) -> Service {
        self.job.start(&["--listen", "127.0.0.1:0"])
    }

    fn run(&self, command: &str) -> Output {
        self.job.run_on_database(command)
    }

    fn publish(&mut self, count: usize, qty: &str) {
        let lines = (self.published..).take(count).map(|id| format!("{{\"id\":{id},\"qty\":{qty}}}"));
        self.job.publish(lines, &[]);
        self.published += count;
    }

    /// Each step has the SQL that breaks the schema, the component that `/readyz` must name, and the SQL that repairs it.
    pub(crate) fn survives(mut self, steps: &[[&str; 3]]) {
        let mut service = self.start();
        let address = service.address();
        for [breakage, component, repair] in steps {
            self.job.rows(breakage);
            self.publish(20, "1");
            service.until(
                breakage,
                |_| matches!(get(&address, "/readyz"), (503, reasons) if reasons.contains(component)),
            );
            self.job.rows(repair);
            service.until(repair, |_| {
                self.job.count("orders") == self.published && get(&address, "/readyz").0 == 200
            });
        }
        // A missing value still dead-letters its message.
        self.publish(10, "null");
        service.until_logged("dead-lettered 10");
        service.stop();
    }
}

/// Lets later messages fail too, so that the circuit breaker opens without waiting for retries.
pub(crate) const PROBING: &str = "failures = 'broker'\nblocking_keys = false";

pub(crate) const RENAMES: [[&str; 3]; 2] = [
    ["ALTER TABLE orders RENAME TO old", "handler", "ALTER TABLE old RENAME TO orders"],
    ["ALTER TABLE orders RENAME COLUMN qty TO n", "handler", "ALTER TABLE orders RENAME COLUMN n TO qty"],
];

#[test]
fn broken_statement_keeps_the_backlog_on_sqlite() {
    let required = "DROP TABLE orders; CREATE TABLE orders (id int, qty int NOT NULL, region text NOT NULL)";
    Deployment::new(None, "").survives(&[
        [required, "handler", "ALTER TABLE orders DROP region"],
        RENAMES[0],
        RENAMES[1],
    ]);
}

#[cfg(feature = "postgres")]
#[test]
fn broken_statement_keeps_the_backlog_on_postgres() {
    let database = crate::database::Database::new();
    let trigger = "CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO audit VALUES (1); RETURN NEW; END'; \
        CREATE TRIGGER t AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION f()";
    let steps = [
        [
            "ALTER TABLE orders ADD region text NOT NULL",
            "handler",
            "ALTER TABLE orders ALTER region SET DEFAULT 'eu'",
        ],
        RENAMES[0],
        RENAMES[1],
    ];
    Deployment::new(Some(database.url()), "").survives(&steps);
    let database = crate::database::Database::new();
    Deployment::new(Some(database.url()), PROBING).survives(&[[
        trigger,
        "circuit breaker",
        "CREATE TABLE audit (n int)",
    ]]);
}

#[test]
fn circuit_breaker_covers_any_transient_failure() {
    let trigger = "CREATE TRIGGER t BEFORE INSERT ON orders BEGIN SELECT raise(ABORT, 'closed'); END";
    Deployment::new(None, &format!("circuit_breaker = true\n{PROBING}")).survives(&[[
        trigger,
        "circuit breaker",
        "DROP TRIGGER t",
    ]]);
}

#[test]
fn pause_applies_to_every_instance_until_resume() {
    let mut deployment = Deployment::new(None, "");
    let mut first = deployment.start();
    first.until("a heartbeat", |_| deployment.run("consumer list").out.contains("running"));
    deployment.run("consumer pause --consumer typo").expect_stderr(2, "check the name");
    let paused = deployment.run("consumer pause --consumer c --reason upgrade\x1b --wait 2m").expect(0);
    assert_eq!(paused.out, "paused c; instances: 1 paused, 0 pausing, 0 unresponsive\n");
    first.stop();
    deployment.publish(5, "1");
    let mut second = deployment.start();
    let instances =
        || deployment.run("consumer list --json").expect(0).json().at("/consumers/0/instances").clone();
    second.until("the lag", |_| {
        instances().as_array().unwrap().iter().any(|it| it["lag"] == 5 && it["state"] == "paused")
    });
    assert!(deployment.run("consumer list").out.ends_with(": upgrade\\u{1b}\n"));
    assert_eq!((deployment.job.count("orders"), get(&second.address(), "/readyz").0), (0, 200));
    assert_eq!(deployment.run("consumer resume --config c.toml").expect(0).out, "resumed c\n");
    second.until("the backlog", |_| deployment.job.count("orders") == 5);
    assert_eq!(
        deployment.run("consumer resume --config c.toml --json").expect(0).json().at("/wasPaused"),
        false
    );
    second.stop();
}

#[test]
fn source_in_use_is_not_forgotten() {
    const FORGET: &str = "inbox forget --consumer c --source orders";
    let deployment = Deployment::new(None, "retention = '7d'");
    let mut service = deployment.start();
    service.until("a report", |_| deployment.run("inbox stats").out.contains("active"));
    deployment.run(FORGET).expect_stderr(3, "may still be consuming");
    drop(service);
    assert_eq!(deployment.run(&format!("{FORGET} --force")).expect(0).out, "c: forgot orders on sqlqueue\n");
    deployment.run(FORGET).expect_stderr(2, "has no source orders");
}
