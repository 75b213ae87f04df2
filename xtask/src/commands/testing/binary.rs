//! Builds the test binaries and lists their tests.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use xtask::{Error, Result};

use crate::commands::cargo::{cargo_test, output};

#[derive(Debug)]
pub(crate) struct Binary {
    /// `PACKAGE/BINARY`
    pub(crate) name: String,
    pub(super) tests: Vec<String>,
    program: PathBuf,
    folder: PathBuf,
}

pub(crate) fn build() -> Result<Vec<Binary>> {
    let mut build = cargo_test(&["--no-run", "--message-format=json-render-diagnostics"]);
    let messages = output(build.stderr(Stdio::inherit()))
        .map_err(|_| Error::new("failed to build the tests: see the compiler's messages above"))?;
    let mut binaries: Vec<_> = messages.lines().filter_map(Binary::of_message).collect();
    binaries.sort_by(|a, b| a.name.cmp(&b.name));
    for binary in &mut binaries {
        let list = output(binary.command().arg("--list"))
            .map_err(|e| Error::new(format!("failed to list the tests of {}: {e}", binary.name)))?;
        binary.tests = list.lines().filter_map(test_name).map(str::to_owned).collect();
    }
    Ok(binaries)
}

/// Reads `NAME: test`. libtest-mimic puts `[KIND] ` in front of a test that does not apply.
fn test_name(line: &str) -> Option<&str> {
    let entry = line.strip_suffix(": test")?;
    Some(entry.rsplit_once("] ").map_or(entry, |(_, name)| name))
}

impl Binary {
    fn of_message(line: &str) -> Option<Self> {
        let message: Value = serde_json::from_str(line).ok()?;
        if message["reason"] != "compiler-artifact" || message["profile"]["test"] != true {
            return None;
        }
        let folder = Path::new(message["manifest_path"].as_str()?).parent()?;
        let package = folder.file_name()?.to_str()?.trim_start_matches("aftercommit-");
        let target = &message["target"];
        let target = if target["kind"][0] == "lib" { "lib" } else { target["name"].as_str()? };
        Some(Self {
            name: format!("{package}/{target}"),
            tests: Vec::new(),
            program: message["executable"].as_str()?.into(),
            folder: folder.to_owned(),
        })
    }

    pub(super) fn id(&self, test: &str) -> String {
        format!("{}::{test}", self.name)
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.current_dir(&self.folder).env("CARGO_MANIFEST_DIR", &self.folder).stdin(Stdio::null());
        command
    }

    /// The command that runs only the tests that `is_selected` accepts.
    pub(crate) fn command_for(&self, is_selected: impl Fn(&str) -> bool) -> Command {
        let mut command = self.command();
        command.arg("--exact");
        // libtest-mimic takes only one filter, but any number of exclusions.
        for other in self.tests.iter().filter(|test| !is_selected(test)) {
            command.args(["--skip", other]);
        }
        command
    }

    /// A program of this package, which cargo builds with its tests and puts one folder above them.
    pub(crate) fn program_under_test(&self, name: &str) -> Command {
        let mut command = Command::new(self.program.with_file_name("..").join(name));
        command.stdin(Stdio::null());
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_from_the_list_of_either_harness() {
        assert_eq!(test_name("a::b: test"), Some("a::b"));
        assert_eq!(test_name("[absent: Cut, no [wire] here] a::b: test"), Some("a::b"));
        assert_eq!(test_name("1 test, 0 benchmarks"), None);
    }

    #[test]
    fn test_binaries_are_read_from_cargo_messages() {
        let message = |test: bool, executable: &str| {
            format!(
                r#"{{"reason":"compiler-artifact","manifest_path":"/w/crates/a/Cargo.toml","target":{{"kind":["test"],"name":"claims"}},"profile":{{"test":{test}}},"executable":{executable}}}"#
            )
        };
        let binary = Binary::of_message(&message(true, "\"/w/target/claims-1\"")).unwrap();
        assert_eq!(binary.name, "a/claims");
        assert_eq!(binary.command().get_program(), "/w/target/claims-1");
        assert_eq!(binary.command().get_current_dir(), Some(Path::new("/w/crates/a")));
        assert!(Binary::of_message(&message(false, "\"/w/target/example\"")).is_none());
        assert!(Binary::of_message(&message(true, "null")).is_none());
        assert!(Binary::of_message("   Compiling a").is_none());
    }
}
