use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use test_servers::{Error, Result};

use super::environment;

/// The workspace's folder.
pub(crate) fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().unwrap_or(here).to_owned()
}

/// The cargo that runs xtask, in the workspace's folder, without standard input.
pub(crate) fn cargo(args: &[&str]) -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(args).current_dir(root()).stdin(Stdio::null());
    // Cargo sets these for xtask itself. Inheriting them would rebuild some dependencies.
    let is_package_variable =
        |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_package_variable)) {
        cargo.env_remove(name);
    }
    cargo
}

/// Like [`cargo`], for a build that only tests use. Its C libraries are not optimised.
pub(crate) fn cargo_for_tests(args: &[&str]) -> Command {
    let mut command = cargo(args);
    command.envs(environment::for_test_builds());
    command
}

/// What compiles the workspace's own crates. Both builds share the dependencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compiler {
    Rustc,
    /// Slower than rustc, but quicker than rustc and a separate `cargo clippy`, which would repeat the type checking.
    Clippy,
}

/// `cargo test` for the whole workspace with all features. With other features, cargo would compile the dependencies
/// again.
pub(crate) fn cargo_test(compiler: Compiler, args: &[&str]) -> Command {
    let mut command = cargo_for_tests(&["test", "--workspace", "--all-features"]);
    if compiler == Compiler::Clippy {
        command.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
    }
    command.args(args);
    command
}

pub(crate) fn has_clippy() -> bool {
    output(Command::new("clippy-driver").arg("--version")).is_ok()
}

/// Runs the command to its end, with inherited output, and returns whether it succeeded.
pub(crate) fn succeeds(command: &mut Command) -> Result<bool> {
    let status = command.status().map_err(|e| could_not_start(command, &e))?;
    Ok(status.success())
}

/// Runs the command to its end and returns its standard output; its standard error is the error.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = command.output().map_err(|e| could_not_start(command, &e))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    Err(Error::new(format!("{out}{err}")))
}

pub(crate) fn could_not_start(command: &Command, e: &std::io::Error) -> Error {
    Error::new(format!("starting {}: {e}", command.get_program().display()))
}
