//! ruff and mypy, on the Python files that ruff.toml selects.

use std::process::Command;

use test_servers::{Result, python};

use super::cargo::{output, root};

/// mypy needs the types of the example's framework.
const TOOLS: &[&str] = &["ruff==0.17.8", "mypy==2.5.0", "flask==3.1.3"];

/// Installs both tools unless they are installed.
pub(crate) fn install() -> Result<()> {
    python::with_packages(TOOLS).map(drop)
}

pub(crate) fn ruff() -> Result<()> {
    output(&mut tool(&["ruff", "format", "--check"])?)?;
    output(&mut tool(&["ruff", "check"])?).map(drop)
}

pub(crate) fn mypy() -> Result<()> {
    let files = output(&mut tool(&["ruff", "check", "--show-files"])?)?;
    output(tool(&["mypy"])?.args(files.lines())).map(drop)
}

fn tool(args: &[&str]) -> Result<Command> {
    let mut python = python::with_packages(TOOLS)?;
    python.arg("-m").args(args).current_dir(root());
    Ok(python)
}
