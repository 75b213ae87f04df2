//! Kafka's jars, and what is compiled against them.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::{Doing, Result};
use crate::process::run;
use crate::programs::{build, lock, on_path, programs};
use crate::services::jars::{self, Jars};
use crate::wait::Say;

pub(crate) const JARS: Jars = Jars { title: "Kafka", name: "kafka", pom: include_str!("pom.xml") };
const OPERATOR: &str = include_str!("Operator.java");

/// Whether the required Debian packages are installed.
pub(crate) fn has_packages() -> bool {
    on_path("javac") && JARS.has_packages()
}

/// Downloads the jars and compiles the operator, unless they are up to date.
pub(crate) fn fetch(say: Say<'_>) -> Result<()> {
    JARS.fetch(say)?;
    compile().map(drop)
}

/// Like [`Jars::java`], but also adds the main class of [`super::Operator`].
pub(crate) fn operator(options: &[String], command: Command) -> Result<Command> {
    let home = JARS.installed()?;
    // The class data archive applies only if the jars come first.
    let classes = format!("{}:{}", home.join("libs/*").display(), compile()?.display());
    let mut java = jars::with_classes(options, command, &home, Path::new(&classes));
    java.arg("Operator");
    Ok(java)
}

/// Returns the folder of the operator's classes. Compiling takes a second or two, so each version is cached.
fn compile() -> Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    (JARS.pom, OPERATOR).hash(&mut hasher);
    let folder = programs()?.join(format!("kafka-operator-{:016x}", hasher.finish()));
    if folder.exists() {
        return Ok(folder);
    }
    let libs = JARS.home()?.join("libs/*");
    let _lock = lock()?;
    if !folder.exists() {
        build(&folder, |unfinished| {
            let source = unfinished.join("Operator.java");
            fs::write(&source, OPERATOR).doing(|| format!("writing {}", source.display()))?;
            let mut javac = Command::new("javac");
            javac.arg("-cp").arg(libs).arg("-d").arg(unfinished).arg(source);
            run(javac).map(drop)
        })?;
    }
    Ok(folder)
}
