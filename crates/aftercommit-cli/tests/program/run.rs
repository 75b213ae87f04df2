//! Runs the program in a temporary home folder.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use tempfile::TempDir;

/// A private `HOME` and `TMPDIR`.
pub(crate) struct Home(TempDir);

/// The exit code and output of a run.
pub(crate) struct Output {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl Home {
    pub(crate) fn new() -> Self {
        let home = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        fs::create_dir(home.path().join("tmp")).unwrap();
        Self(home)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// The URL of a file in this home, for the scheme `sqlite` or `sqlqueue`.
    pub(crate) fn url(&self, scheme: &str, name: &str) -> String {
        format!("{scheme}:{}", self.path(name).display())
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).unwrap();
    }

    /// The program, not started yet.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.command_of(env!("CARGO_BIN_EXE_aftercommit"));
        command.args(arguments);
        command
    }

    /// Another program with the same environment.
    pub(crate) fn command_of(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        let unset = [
            "AFTERCOMMIT_BROKER_URL",
            "AFTERCOMMIT_DATABASE_URL",
            "AFTERCOMMIT_WITH_URL",
            "AFTERCOMMIT_ORIGINAL_URL",
            "AFTERCOMMIT_CONSOLE_CREDENTIALS",
            "AFTERCOMMIT_OPERATOR",
            "XDG_DATA_HOME",
            "RUST_LOG",
        ];
        for name in unset {
            command.env_remove(name);
        }
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"OTEL_"))
        {
            command.env_remove(name);
        }
        command.env("HOME", self.0.path()).env("TMPDIR", self.path("tmp"));
        command.current_dir(self.0.path()).stdin(Stdio::null());
        command
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Output {
        Output::of(&mut self.command(arguments))
    }

    /// Splits `line` at its spaces. The options follow it unchanged.
    pub(crate) fn run_line(&self, line: &str, options: &[&str]) -> Output {
        let arguments: Vec<_> = line.split(' ').chain(options.iter().copied()).collect();
        self.run(&arguments)
    }

    pub(crate) fn migrate(&self, database: &str) {
        self.run(&["migrate", "--database", database]).expect(0);
    }

    /// Checks that no temporary file or process is left.
    pub(crate) fn assert_clean(&self) {
        let left: Vec<_> =
            fs::read_dir(self.path("tmp")).unwrap().map(|entry| entry.unwrap().path()).collect();
        assert!(left.is_empty(), "temporary files are left: {left:?}");
        assert_eq!(self.processes(), Vec::<String>::new(), "processes are left");
    }

    /// The processes of this home.
    pub(crate) fn processes(&self) -> Vec<String> {
        let marker = format!("TMPDIR={}", self.path("tmp").display());
        let has_marker =
            |environment: Vec<u8>| environment.split(|byte| *byte == 0).any(|v| v == marker.as_bytes());
        let all =
            fs::read_dir("/proc").unwrap().filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        // A process may exit during the scan, and a zombie has an empty environment.
        let own = all.filter(|pid| fs::read(format!("/proc/{pid}/environ")).is_ok_and(has_marker));
        own.collect()
    }
}

impl Output {
    pub(crate) fn of(command: &mut Command) -> Self {
        let output = command.output().unwrap();
        let out = String::from_utf8(output.stdout).unwrap();
        let err = String::from_utf8(output.stderr).unwrap();
        let code = output.status.code().unwrap_or_else(|| panic!("{}\n{out}\n{err}", output.status));
        Self { code, out, err }
    }

    /// The exit code and all output, for assertion messages.
    pub(crate) fn all(&self) -> String {
        format!("exit code {}\n{}\n{}", self.code, self.out, self.err)
    }

    pub(crate) fn expect(self, code: i32) -> Self {
        assert_eq!(self.code, code, "if a server is missing: `cargo xtask services up`\n{}", self.all());
        self
    }

    /// Checks the exit code, and that stderr contains the text.
    pub(crate) fn expect_stderr(self, code: i32, text: &str) -> Self {
        assert!(self.err.contains(text), "no {text:?} on stderr in\n{}", self.all());
        self.expect(code)
    }

    /// Checks the exit code, and that the output contains each text.
    pub(crate) fn expect_prints(self, code: i32, texts: &[impl AsRef<str>]) {
        self.expect(code).assert_prints(texts);
    }

    /// Checks that the output contains each text.
    pub(crate) fn assert_prints(&self, texts: &[impl AsRef<str>]) {
        for text in texts.iter().map(AsRef::as_ref) {
            assert!(self.all().contains(text), "no {text:?} in\n{}", self.all());
        }
    }

    pub(crate) fn lines(&self, start: &str) -> Vec<&str> {
        self.out.lines().filter(|line| line.starts_with(start)).collect()
    }

    pub(crate) fn json(&self) -> Json {
        Json(serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {}", self.all())))
    }
}

/// One JSON object.
pub(crate) struct Json(serde_json::Value);

impl Json {
    pub(crate) fn number(&self, name: &str) -> u64 {
        self.0[name].as_u64().unwrap_or_else(|| panic!("no number {name} in {}", self.0))
    }

    pub(crate) fn text(&self, name: &str) -> &str {
        self.0[name].as_str().unwrap_or_else(|| panic!("no text {name} in {}", self.0))
    }

    pub(crate) fn at(&self, pointer: &str) -> &serde_json::Value {
        self.0.pointer(pointer).unwrap_or_else(|| panic!("no {pointer} in {}", self.0))
    }
}
