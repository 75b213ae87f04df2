//! A copy of an example beside its package, and its database.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use test_servers::{node, python};

use crate::database::Database;
use crate::run::{Home, Output};
use crate::service::{Service, query};

const SECRET: &str = "whsec_aHVudGVyMmh1bnRlcjJodW50ZXIyaHVudGVyMg==";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Language {
    Python,
    Node,
}

pub(super) struct Example {
    pub(super) language: Language,
    pub(super) home: Home,
    /// The package's own tests need it in both languages.
    pub(super) server: Database,
    /// In place of that database.
    pub(super) other_server: Option<String>,
    pub(super) broker: Option<String>,
    folder: PathBuf,
}

impl Example {
    pub(super) fn new(language: Language) -> Self {
        let home = Home::new();
        let (folder, original) = match language {
            Language::Python => (home.path(""), "python/app.py"),
            Language::Node => (node::build_package(&home.path("")).unwrap(), "node/app.ts"),
        };
        let example =
            Self { language, home, server: Database::new(), other_server: None, broker: None, folder };
        let original = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples").join(original);
        fs::copy(original, example.file()).unwrap();
        example
    }

    fn choose<T>(&self, python: T, node: T) -> T {
        if self.language == Language::Python { python } else { node }
    }

    pub(super) fn file(&self) -> PathBuf {
        self.folder.join(self.choose("app.py", "app.ts"))
    }

    pub(super) fn id_field(&self) -> &'static str {
        self.choose("order_id", "orderId")
    }

    fn postgres(&self) -> String {
        self.other_server.clone().unwrap_or_else(|| self.server.url())
    }

    pub(super) fn database(&self) -> String {
        self.choose(self.home.url("sqlite", "shop.db"), self.postgres())
    }

    pub(super) fn source(&self) -> String {
        fs::read_to_string(self.file()).unwrap()
    }

    pub(super) fn replace(&self, old: &str, new: &str) {
        let source = self.source();
        assert!(source.contains(old), "the example lacks {old}");
        fs::write(self.file(), source.replace(old, new)).unwrap();
    }

    /// Adds the code for the example's language to its end.
    pub(super) fn extend(&self, python: &str, node: &str) {
        fs::write(self.file(), format!("{}\n{}\n", self.source(), self.choose(python, node))).unwrap();
    }

    pub(super) fn interpreter(&self) -> Command {
        let mut command = match self.language {
            Language::Python => python::for_package().unwrap(),
            Language::Node => Command::new("node"),
        };
        command.current_dir(&self.folder).stdin(Stdio::null()).env("TMPDIR", self.home.path("tmp"));
        command
            .env("AFTERCOMMIT_PROGRAM", env!("CARGO_BIN_EXE_aftercommit"))
            .env("AFTERCOMMIT_SECRET", SECRET);
        command.env("AFTERCOMMIT_BROKER_URL", self.broker.as_deref().unwrap_or_default());
        command
            .env("DATABASE_URL", self.postgres())
            .env_remove("RUST_LOG")
            .env("NODE_DISABLE_COMPILE_CACHE", "1");
        command
    }

    /// One of the package's commands.
    pub(super) fn command(&self, arguments: &[&str]) -> Command {
        let python = ["-m", "aftercommit", "--app", "app:bus"];
        let node = ["dist/cli.js", "--app", "app.ts"];
        let mut command = self.interpreter();
        command.args(self.choose(&python[..], &node[..])).args(arguments);
        command
    }

    pub(super) fn spawn(&self, command: &mut Command) -> Service {
        Service::spawn(&self.home, command.stdout(Stdio::null()))
    }

    pub(super) fn worker(&self) -> Service {
        let mut worker = self.spawn(&mut self.command(&["worker"]));
        worker.until_logged("publishing the outbox's events");
        worker
    }

    /// What the example's own start does, without its orders.
    pub(super) fn create_tables(&self) {
        let id = self.choose("integer", "serial");
        for table in ["reservations", "parcels"] {
            query(
                &self.database(),
                &format!("CREATE TABLE {table} (id {id} PRIMARY KEY, order_id integer, sku text)"),
            );
        }
        Output::of(&mut self.command(&["migrate"])).expect(0);
    }

    /// Writes the config files, from which [`publish`](Self::publish) takes a consumer's topic.
    pub(super) fn write_configs(&self) {
        Output::of(&mut self.command(&["config", "."])).expect(0);
    }

    /// Sends JSON Lines as another client would. Their ids and keys come from the example's fields.
    pub(super) fn publish(&self, consumer: &str, event_type: &str, lines: &str) {
        self.home.write("lines.jsonl", lines);
        let id = format!("/{}", self.id_field());
        let key = if lines.contains("sku") { "/sku" } else { &id };
        let config = format!("{consumer}.toml");
        let mut command = self.command(&["publish", "--config", &config, "--type", event_type]);
        Output::of(command.args(["--id", &id, "--key", key]).arg(self.home.path("lines.jsonl"))).expect(0);
    }

    /// Counts the rows of the example's tables or of aftercommit's.
    pub(super) fn count(&self, rows: &str) -> u32 {
        let path = self.choose("", "SET search_path = public, aftercommit;");
        query(&self.database(), &format!("{path} SELECT CAST(count(*) AS text) FROM {rows}"))[0]
            .parse()
            .unwrap()
    }

    /// The logs of all processes so far.
    pub(super) fn logs(&self) -> String {
        let paths = fs::read_dir(self.home.path("")).unwrap().map(|entry| entry.unwrap().path());
        let logs = paths.filter(|path| path.extension().is_some_and(|it| it == "log"));
        logs.map(|path| String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned()).collect()
    }
}
