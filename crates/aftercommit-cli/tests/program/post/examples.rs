//! The Python and Node examples, on their real interpreters.

mod guide;
mod proxy;
mod through_kills;

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use test_servers::ports::{Reserved, reserve};
use test_servers::{node, python};

use crate::database::Database;
use crate::run::{Home, Output};
use crate::service::{Service, query};

const GUIDE: &str = include_str!("../../../../../docs/guides/http.md");
const SECRET: &str = "whsec_aHVudGVyMmh1bnRlcjJodW50ZXIyaHVudGVyMg==";

#[derive(Clone, Copy, PartialEq)]
enum Language {
    Python,
    Node,
}

#[derive(Clone, Copy, PartialEq)]
enum Requests {
    Single,
    Batched,
}

/// A copy of an example's folder, and its database.
struct Example {
    language: Language,
    home: Home,
    database: String,
    broker: String,
    requests: Requests,
    server: Option<Database>,
}

impl Example {
    fn new(language: Language, broker: &str, requests: Requests) -> Self {
        let home = Home::new();
        let server = (language == Language::Node).then(Database::new);
        let database = server.as_ref().map_or(home.url("sqlite", "shop.db"), Database::url);
        Self { language, home, database, broker: broker.to_owned(), requests, server }.installed()
    }

    /// The Node example on a server that the test controls.
    fn on_database(database: String, broker: &str, requests: Requests) -> Self {
        let home = Home::new();
        Self { language: Language::Node, home, database, broker: broker.to_owned(), requests, server: None }
            .installed()
    }

    fn installed(self) -> Self {
        let name = if self.language == Language::Python { "python" } else { "node" };
        let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../examples").join(name);
        for file in fs::read_dir(&folder).unwrap().map(Result::unwrap) {
            let is_users_data = file.file_name().to_string_lossy().contains(".db");
            if file.path().is_file() && !is_users_data {
                fs::copy(file.path(), self.home.path("").join(file.file_name())).unwrap();
            }
        }
        if self.language == Language::Node {
            let modules = node::modules(&folder.join("package.json")).unwrap();
            std::os::unix::fs::symlink(modules, self.home.path("node_modules")).unwrap();
        }
        query(&self.database, &self.home.read("schema.sql"));
        self.edit(":3000/", ":${PORT}/");
        if self.requests == Requests::Batched {
            self.configure("max_batch = 100");
        }
        self
    }

    fn replace(&self, name: &str, old: &str, new: &str) {
        let text = self.home.read(name);
        assert!(text.contains(old), "{name} lacks {old}");
        self.home.write(name, text.replace(old, new));
    }

    fn edit(&self, old: &str, new: &str) {
        self.replace("inventory.toml", old, new);
    }

    /// Adds keys at the top of the config file.
    fn configure(&self, keys: &str) {
        self.edit("relay = true", &format!("relay = true\n{keys}"));
    }

    fn interpreter(&self) -> Command {
        let mut command = match self.language {
            Language::Python => {
                python::with_packages(&Vec::from_iter(self.home.read("requirements.txt").lines())).unwrap()
            }
            Language::Node => Command::new("node"),
        };
        command.current_dir(self.home.path("")).stdout(Stdio::null());
        command.env("DATABASE_URL", &self.database).env("WEBHOOK_SECRET", SECRET);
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

    fn listening_application(&self, port: &Reserved) -> Service {
        let mut application = self.application(port);
        application.until_logged(if self.language == Language::Python { "Running on" } else { "listening" });
        application
    }

    fn aftercommit(&self, arguments: &str) -> Command {
        let mut command = self.home.command(&Vec::from_iter(arguments.split(' ')));
        command
            .args(["--config", "inventory.toml", "--broker", &self.broker])
            .env("DATABASE_URL", &self.database);
        command
    }

    fn sidecar(&self, port: &Reserved) -> Service {
        let mut command = self.aftercommit("consume");
        command.env("PORT", port.get().to_string()).env("WEBHOOK_SECRET", SECRET);
        Service::spawn(&self.home, &mut command)
    }

    fn publish_file(&self) {
        let mut command = self.aftercommit("publish orders.jsonl --type order.placed");
        // A producer does not have the secret.
        Output::of(command.env_remove("WEBHOOK_SECRET")).expect(0);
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

/// Posts an order with a current timestamp and a wrong signature, and returns the response's status.
fn post_without_secret(port: &Reserved, path: &str) -> u16 {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let url = format!("http://127.0.0.1:{}{path}", port.get());
    let request = ureq::post(url).config().proxy(None).http_status_as_error(false).build();
    let request = request
        .header("content-type", "application/json")
        .header("webhook-id", "inventory:unsigned")
        .header("webhook-timestamp", now.to_string())
        .header("webhook-signature", "v1,d3Jvbmc=");
    request.send(r#"{"orderId": "unsigned", "sku": "apple", "qty": 1}"#).unwrap().status().as_u16()
}

fn runs_as_the_guide_describes(language: Language) {
    let example = Example::new(language, "sqlqueue:queue.db", Requests::Single);
    let port = reserve().unwrap();
    let _application = example.listening_application(&port);
    example.publish_file();
    let mut sidecar = example.sidecar(&port);
    sidecar.until_logged("applied 6, duplicates 1, retried 0, dead-lettered 0");
    sidecar.stop();
    assert_eq!(
        query(&example.database, "SELECT order_id FROM parcels ORDER BY 1"),
        ["order-1", "order-2", "order-3"]
    );
    assert_eq!(example.count("outbox_events WHERE published_at IS NOT NULL"), 3);
    assert_eq!(post_without_secret(&port, "/orders"), 401);

    let (arguments, expected): (&[_], _) = match language {
        Language::Python => (
            &[
                "-c",
                "import inbox, sqlite3; db = sqlite3.connect('shop.db', isolation_level=None); \
                 inbox.claim(db, [inbox.Message('c', '1', 'c:1', None)])",
            ],
            "needs an open transaction",
        ),
        Language::Node => (
            &[
                "--input-type=module",
                "-e",
                "import pg from 'pg'; import { claim } from './inbox.js';
                 const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
                 await claim(pool, [{ consumer: 'c', id: '1' }])",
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

fn batch_dead_letters_only_its_invalid_order(language: Language) {
    let example = Example::new(language, "sqlqueue:queue.db", Requests::Batched);
    let port = reserve().unwrap();
    let _application = example.listening_application(&port);
    let without_quantity = r#"{"orderId": "order-4", "sku": "plum"}"#;
    example.home.write("orders.jsonl", format!("{}{without_quantity}\n", example.home.read("orders.jsonl")));
    example.publish_file();
    let mut sidecar = example.sidecar(&port);
    sidecar.until_logged("applied 6, duplicates 1, retried 0, dead-lettered 1");
    sidecar.stop();
    assert_eq!(
        query(&example.database, "SELECT order_id FROM parcels ORDER BY 1"),
        ["order-1", "order-2", "order-3"]
    );
    assert_eq!(
        query(&example.database, "SELECT message_id FROM inbox_failures WHERE state = 'dead'"),
        ["order.placed:order-4"]
    );
}

#[test]
fn python_batch_dead_letters_only_its_invalid_order() {
    batch_dead_letters_only_its_invalid_order(Language::Python);
}

#[test]
fn node_batch_dead_letters_only_its_invalid_order() {
    batch_dead_letters_only_its_invalid_order(Language::Node);
}

#[test]
fn guide_shows_the_python_example() {
    let helper = include_str!("../../../../../examples/python/inbox.py");
    assert!(GUIDE.contains(include_str!("../../../../../examples/python/inventory.toml")));
    assert!(GUIDE.contains(helper.split_once("\n\n").unwrap().1));
}

#[test]
fn readme_shows_the_python_example() {
    let readme = include_str!("../../../../../README.md");
    let route = readme.split_once("```python\n").unwrap().1.split_once("```").unwrap().0;
    assert!(include_str!("../../../../../examples/python/app.py").contains(route));
    assert!(readme.contains(include_str!("../../../../../examples/python/inventory.toml")));
}
