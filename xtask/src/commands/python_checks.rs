//! ruff on the Python files that ruff.toml selects, and mypy on those that are no tests.

use std::process::Command;

use test_servers::{Result, python};

use super::cargo::{output, root};

pub(crate) fn ruff() -> Result<()> {
    output(&mut tool(&["ruff", "format", "--check"])?)?;
    output(&mut tool(&["ruff", "check"])?).map(drop)
}

pub(crate) fn mypy() -> Result<()> {
    let files = output(&mut tool(&["ruff", "check", "--show-files"])?)?;
    let sources = files.lines().filter(|file| !file.contains("/aftercommit-cli/python/tests/"));
    output(tool(&["mypy"])?.args(sources).env_remove("PYTHONPATH")).map(drop)
}

fn tool(args: &[&str]) -> Result<Command> {
    let mut python = python::for_package()?;
    python.arg("-m").args(args).current_dir(root());
    Ok(python)
}
