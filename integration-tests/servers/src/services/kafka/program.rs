//! Kafka's jars, and what is compiled against them.

use std::process::Command;

use crate::error::Result;
use crate::programs::on_path;
use crate::services::jars::Jars;
use crate::wait::Progress;

pub(crate) const JARS: Jars = Jars { title: "Kafka", name: "kafka", pom: include_str!("pom.xml") };
const OPERATOR: (&str, &str) = ("Operator", include_str!("Operator.java"));

/// Whether the required Debian packages are installed.
pub(crate) fn has_packages() -> bool {
    on_path("javac") && JARS.has_packages()
}

/// Downloads the jars and compiles the operator, unless they are up to date.
pub(crate) fn fetch(progress: Progress<'_>) -> Result<()> {
    JARS.fetch(progress)?;
    JARS.compile(OPERATOR).map(drop)
}

/// Like [`Jars::java`], but also adds the main class of [`super::Operator`].
pub(crate) fn operator(options: &[String], command: Command) -> Result<Command> {
    JARS.program(OPERATOR, options, command)
}
