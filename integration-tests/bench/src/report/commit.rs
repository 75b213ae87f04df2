//! Identifies the code in the working tree, which `cargo xtask bench` builds before it measures.

use std::process::Command;

/// Without the documentation, so that saving or committing results does not change the answer.
const CODE: [&str; 4] = ["--", ":/", ":(top,exclude)docs", ":(top,exclude)*.md"];

/// The last commit that changed the code, with `-dirty` if there are uncommitted changes.
pub(super) fn current() -> Option<String> {
    let commit = git(&["log", "-1", "--format=%h", "--abbrev=8"])?;
    let is_clean = git(&["status", "--porcelain", "--untracked-files=no"])?.is_empty();
    Some(if is_clean { commit } else { commit + "-dirty" })
}

fn git(arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    let output = git
        .args(["--no-optional-locks", "-C", env!("CARGO_MANIFEST_DIR")])
        .args(arguments)
        .args(CODE)
        .output()
        .ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
