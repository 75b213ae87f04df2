//! Builds the test binaries and lists their tests.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use test_servers::{Error, Result};

use crate::commands::cargo::{Compiler, cargo_test, output};

#[derive(Debug)]
pub(crate) struct Binary {
    /// `PACKAGE/BINARY`
    pub(crate) name: String,
    pub(crate) tests: Vec<String>,
    /// The tests that need an absent ability, with its name and the reason.
    pub(crate) skipped: BTreeMap<String, String>,
    program: PathBuf,
    folder: PathBuf,
}

pub(crate) fn build(compiler: Compiler) -> Result<Vec<Binary>> {
    let mut build = cargo_test(compiler, &["--no-run", "--message-format=json-render-diagnostics"]);
    let messages = output(build.stderr(Stdio::inherit()))
        .map_err(|_| Error::new("failed to build the tests: see the compiler's messages above"))?;
    let mut binaries: Vec<_> = messages.lines().filter_map(Binary::of_message).collect();
    binaries.sort_by(|a, b| a.name.cmp(&b.name));
    for binary in &mut binaries {
        let list = output(binary.command().arg("--list"))
            .map_err(|e| Error::new(format!("failed to list the tests of {}: {e}", binary.name)))?;
        for (name, absent) in list.lines().filter_map(listed_test) {
            binary.tests.push(name.to_owned());
            binary.skipped.extend(absent.map(|reason| (name.to_owned(), reason.to_owned())));
        }
    }
    Ok(binaries)
}

/// Reads `NAME: test`. libtest-mimic puts `[absent: REASON] ` in front of a test that does not apply.
fn listed_test(line: &str) -> Option<(&str, Option<&str>)> {
    let entry = line.strip_suffix(": test")?;
    Some(entry.rsplit_once("] ").map_or((entry, None), |(kind, name)| (name, kind.strip_prefix("[absent: "))))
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
            skipped: BTreeMap::new(),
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

    /// The command that runs only the `selected` tests, whose names all contain `module`.
    pub(super) fn command_for(&self, module: &str, selected: &[&str]) -> Command {
        let mut command = self.command();
        command.args(arguments(&self.tests, module, selected));
        command
    }
}

/// libtest-mimic takes only one filter, but any number of exclusions. It compares each with every test, which takes
/// seconds in the largest binary, so the filter replaces most of them unless only exact names are unambiguous.
fn arguments<'a>(all: &'a [String], module: &'a str, selected: &[&str]) -> Vec<&'a str> {
    let others = all.iter().map(String::as_str).filter(|test| !selected.contains(test));
    let in_module = Vec::from_iter(others.clone().filter(|test| test.contains(module)));
    let needs_exact =
        module.is_empty() || in_module.iter().any(|other| selected.iter().any(|test| test.contains(other)));
    let (first, excluded) = if needs_exact { ("--exact", others.collect()) } else { (module, in_module) };
    std::iter::once(first).chain(excluded.into_iter().flat_map(|test| ["--skip", test])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_from_the_list_of_either_harness() {
        assert_eq!(listed_test("a::b: test"), Some(("a::b", None)));
        assert_eq!(
            listed_test("[absent: Cut, no [wire] here] a::b: test"),
            Some(("a::b", Some("Cut, no [wire] here")))
        );
        assert_eq!(listed_test("1 test, 0 benchmarks"), None);
    }

    #[test]
    fn exclusions_never_match_a_selected_test() {
        let all = ["a::x", "a::x_too", "b::y"].map(str::to_owned);
        assert_eq!(arguments(&all, "a::", &["a::x"]), ["a::", "--skip", "a::x_too"]);
        assert_eq!(arguments(&all, "a::", &["a::x_too"]), ["--exact", "--skip", "a::x", "--skip", "b::y"]);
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
