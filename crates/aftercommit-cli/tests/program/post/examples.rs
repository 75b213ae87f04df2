//! The Python and Node examples, on their real interpreters.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::Signal;
use test_servers::ports::{Reserved, reserve};
use test_servers::services::{kafka, pulsar, rocketmq};
use test_servers::{node, python};

use crate::database::Database;
use crate::run::{Home, Output};
use crate::service::{Service, eventually_within, query};

const KEYS: u32 = 7;

#[derive(Clone, Copy, PartialEq)]
enum Language {
    Python,
    Node,
}

/// A copy of an example's folder, and its database.
struct Example {
    language: Language,
    home: Home,
    database: String,
    broker: String,
    server: Option<Database>,
}

impl Example {
    fn new(language: Language, broker: &str) -> Self {
        let home = Home::new();
        let name = if language == Language::Python { "python" } else { "node" };
        let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../examples").join(name);
        for file in fs::read_dir(&folder).unwrap().map(Result::unwrap) {
            let is_users_data = file.file_name().to_string_lossy().contains(".db");
            if file.path().is_file() && !is_users_data {
                fs::copy(file.path(), home.path("").join(file.file_name())).unwrap();
            }
        }
        let server = (language == Language::Node).then(Database::new);
        let database = server.as_ref().map_or(home.url("sqlite", "shop.db"), Database::url);
        if language == Language::Node {
            std::os::unix::fs::symlink(
                node::modules(&folder.join("package.json")).unwrap(),
                home.path("node_modules"),
            )
            .unwrap();
        }
        let example = Self { language, home, database, broker: broker.to_owned(), server };
        query(&example.database, &example.home.read("schema.sql"));
        example.edit(":3000/", ":${PORT}/");
        example
    }

    fn replace(&self, name: &str, old: &str, new: &str) {
        let text = self.home.read(name);
        assert!(text.contains(old), "{name} lacks {old}");
        self.home.write(name, text.replace(old, new));
    }

    fn edit(&self, old: &str, new: &str) {
        self.replace("inventory.toml", old, new);
    }

    fn interpreter(&self) -> Command {
        let mut command = match self.language {
            Language::Python => {
                python::with_packages(&Vec::from_iter(self.home.read("requirements.txt").lines())).unwrap()
            }
            Language::Node => Command::new("node"),
        };
        command.current_dir(self.home.path("")).env("DATABASE_URL", &self.database).stdout(Stdio::null());
        command
    }

    fn application(&self, port: &Reserved) -> Service {
        let port = port.get().to_string();
        let mut command = self.interpreter();
        match self.language {
            Language::Python => command.args(["-m", "flask", "run", "--port", &port]),
            Language::Node => command.arg("app.js").env("PORT", port),
        };
        Service::spawn(&self.home, &mut command)
    }

    fn aftercommit(&self, arguments: &str) -> Command {
        let mut command = self.home.command(&Vec::from_iter(arguments.split(' ')));
        command
            .args(["--config", "inventory.toml", "--broker", &self.broker])
            .env("DATABASE_URL", &self.database);
        command
    }

    fn sidecar(&self, port: &Reserved) -> Service {
        Service::spawn(&self.home, self.aftercommit("consume").env("PORT", port.get().to_string()))
    }

    fn publish_file(&self) {
        Output::of(&mut self.aftercommit("publish orders.jsonl --type order.placed")).expect(0);
    }

    fn publish(&self, orders: Range<u32>) {
        let lines = orders
            .map(|n| format!("{{\"orderId\": \"o.é:{n}\", \"sku\": \"{}\", \"qty\": {n}}}\n", n % KEYS));
        self.home.write("orders.jsonl", String::from_iter(lines));
        self.publish_file();
    }

    fn count(&self, rows: &str) -> u32 {
        query(&self.database, &format!("SELECT CAST(count(*) AS text) FROM {rows}"))[0].parse().unwrap()
    }

    /// The logs of all processes so far.
    fn logs(&self) -> String {
        let paths = fs::read_dir(self.home.path("")).unwrap().map(|entry| entry.unwrap().path());
        let logs = paths.filter(|path| path.extension().is_some_and(|it| it == "log"));
        logs.map(|path| String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned()).collect()
    }
}

fn runs_as_the_guide_describes(language: Language) {
    let example = Example::new(language, "sqlqueue:queue.db");
    let port = reserve().unwrap();
    let mut application = example.application(&port);
    application.until_logged(if language == Language::Python { "Running on" } else { "listening" });
    example.publish_file();
    let mut sidecar = example.sidecar(&port);
    sidecar.until_logged("applied 6, duplicates 1, retried 0, dead-lettered 0");
    sidecar.stop();
    assert_eq!(
        query(&example.database, "SELECT order_id FROM parcels ORDER BY 1"),
        ["order-1", "order-2", "order-3"]
    );
    assert_eq!(example.count("outbox_events WHERE published_at IS NOT NULL"), 3);

    let (arguments, expected): (&[_], _) = match language {
        Language::Python => (
            &[
                "-c",
                "import inbox, sqlite3; inbox.claim(sqlite3.connect('shop.db', isolation_level=None), 'c:1')",
            ],
            "needs an open transaction",
        ),
        Language::Node => (
            &[
                "--input-type=module",
                "-e",
                "import pg from 'pg'; import { claim } from './inbox.js';
                 await claim(new pg.Pool({ connectionString: process.env.DATABASE_URL }), 'c:1')",
            ],
            "25P01",
        ),
    };
    let refused = example.interpreter().args(arguments).output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains(expected), "{refused:?}");
    assert_eq!(example.count("inbox_messages"), 6);
}

#[test]
fn python_runs_as_the_guide_describes() {
    runs_as_the_guide_describes(Language::Python);
}

#[test]
fn node_runs_as_the_guide_describes() {
    runs_as_the_guide_describes(Language::Node);
}

#[test]
fn guide_shows_the_python_example() {
    let guide = include_str!("../../../../../docs/guides/http.md");
    let helper = include_str!("../../../../../examples/python/inbox.py");
    assert!(guide.contains(include_str!("../../../../../examples/python/inventory.toml")));
    assert!(guide.contains(helper.split_once("\n\n").unwrap().1));
}

#[test]
fn readme_shows_the_python_example() {
    let readme = include_str!("../../../../../README.md");
    let route = readme.split_once("```python\n").unwrap().1.split_once("```").unwrap().0;
    assert!(include_str!("../../../../../examples/python/app.py").contains(route));
    assert!(readme.contains(include_str!("../../../../../examples/python/inventory.toml")));
}

/// Three applications, each with its sidecar. A frozen application's requests time out, and commit when it continues.
fn keeps_one_effect_in_order(language: Language, broker: &str) {
    const ROUNDS: u32 = 12;
    const PER_ROUND: u32 = 40;
    let example = Example::new(language, broker);
    let retries = ["'1s'"; 50].join(", ");
    example.edit("relay = true", &format!("relay = true\ntimeout = '1s'\nlease = '3s'\nretry = [{retries}]"));
    if let Some(topic) = example.server.as_ref().map(Database::name).filter(|_| !broker.starts_with("amqp")) {
        example.edit("topics = \"orders\"", &format!("topics = '{topic}'"));
        example.replace("app.js", "'orders'", &format!("'{topic}'"));
    }
    let ports = [(); 3].map(|()| reserve().unwrap());
    let mut applications = ports.each_ref().map(|port| example.application(port));
    let mut sidecars = ports.each_ref().map(|port| {
        let mut sidecar = example.sidecar(port);
        sidecar.until_logged("consuming from");
        sidecar
    });
    let mut random = StdRng::seed_from_u64(1);
    let timeouts = || example.logs().matches("no response within").count();
    for round in 0..ROUNDS {
        // Each round also resends a quarter of the previous one.
        let orders = (round * PER_ROUND).saturating_sub(PER_ROUND / 4)..(round + 1) * PER_ROUND;
        if round % 4 == 1 {
            let before = timeouts();
            applications.iter().for_each(|application| application.signal(Signal::STOP));
            example.publish(orders);
            // A frozen application may have SQLite's write lock, without which no sidecar proceeds.
            eventually_within(10, || timeouts() > before);
            applications.iter().for_each(|application| application.signal(Signal::CONT));
            continue;
        }
        example.publish(orders);
        let reached = round * PER_ROUND + random.random_range(1..PER_ROUND / 2);
        assert!(eventually_within(300, || example.count("reservations") >= reached), "{}", example.logs());
        let victim = random.random_range(0..3);
        applications[victim].signal(Signal::KILL);
        applications[victim] = example.application(&ports[victim]);
        let victim = random.random_range(0..3);
        sidecars[victim].signal(Signal::KILL);
        sidecars[victim] = example.sidecar(&ports[victim]);
    }
    let total = ROUNDS * PER_ROUND;
    let is_finished = || example.count("parcels") >= total && example.count("inbox_failures") == 0;
    assert!(eventually_within(300, is_finished), "{}", example.logs());
    assert!(timeouts() > 0);
    let reserved = query(&example.database, "SELECT CAST(qty AS text) FROM reservations ORDER BY sku, id");
    let expected = (0..KEYS).flat_map(|key| (key..total).step_by(KEYS as usize)).map(|n| n.to_string());
    assert_eq!(reserved, Vec::from_iter(expected));
    assert_eq!(
        [example.count("parcels"), example.count("(SELECT DISTINCT order_id FROM parcels) AS p")],
        [total; 2]
    );
    assert_eq!(example.count("outbox_events"), total);
}

mod through_kills {
    use super::*;

    #[test]
    fn python_on_sqlqueue() {
        keeps_one_effect_in_order(Language::Python, "sqlqueue:queue.db?visibility=3");
    }

    #[test]
    fn node_on_rabbitmq() {
        let servers = crate::servers::Servers::new();
        keeps_one_effect_in_order(Language::Node, &servers.broker());
    }

    #[test]
    fn node_on_kafka() {
        keeps_one_effect_in_order(Language::Node, &format!("{}?partitions=3", kafka::url().unwrap()));
    }

    #[test]
    fn node_on_pulsar() {
        keeps_one_effect_in_order(Language::Node, &pulsar::url().unwrap());
    }

    #[test]
    fn node_on_rocketmq() {
        keeps_one_effect_in_order(Language::Node, &rocketmq::url().unwrap());
    }
}
