//! Fails on any warning of rustc or clippy in the test build.

use std::collections::BTreeSet;
use std::process::Stdio;

use serde_json::Value;
use test_servers::{Error, Result};

use super::cargo::{Compiler, cargo_test, could_not_start, has_clippy};

/// Cargo replays the warnings of crates that are already built, so an earlier build hides none.
pub(crate) fn check() -> Result<()> {
    if !has_clippy() {
        return Err(Error::new("clippy is not installed: run `rustup component add clippy`"));
    }
    let mut build = cargo_test(Compiler::Clippy, &["--no-run", "--message-format=json"]);
    let built = build.stderr(Stdio::inherit()).output().map_err(|e| could_not_start(&build, &e))?;
    let found = diagnostics(&String::from_utf8_lossy(&built.stdout));
    if found.is_empty() && built.status.success() {
        return Ok(());
    }
    Err(Error::new(format!("{found}the build has warnings or errors")))
}

/// Each diagnostic once, although a library is compiled both with and without its tests.
fn diagnostics(messages: &str) -> String {
    let messages = messages.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let unique: BTreeSet<_> =
        messages.filter_map(|message| Some(message["message"]["rendered"].as_str()?.to_owned())).collect();
    unique.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_warning_is_reported_once() {
        let artifact = r#"{"reason":"compiler-artifact"}"#;
        let warning = r#"{"reason":"compiler-message","message":{"rendered":"warning: redundant clone"}}"#;
        assert_eq!(diagnostics(artifact), "");
        assert_eq!(diagnostics(&[warning, artifact, warning].join("\n")), "warning: redundant clone");
    }
}
