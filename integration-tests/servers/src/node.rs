//! Builds the Node package for its checks, tests and benchmark.

use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::error::{Context, Error, Result};
use crate::process::run;
use crate::programs::{build_once, programs};

const CRATE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../crates/aftercommit-cli");
const MANIFEST: &[u8] = include_bytes!("../../../crates/aftercommit-cli/node/package.json");
const FILES: [&str; 6] = [
    "package-cases.json",
    "node/pack.ts",
    "node/package.json",
    "node/src",
    "node/tests",
    "node/tsconfig.json",
];

/// Copies the package to a new folder in `parent`, compiles it, and returns that folder. A module there can import
/// `aftercommit`, and its development dependencies.
///
/// # Errors
///
/// If npm is missing or fails, or the package has a type error.
pub fn build_package(parent: &Path) -> Result<PathBuf> {
    let mut copy = Command::new("cp");
    copy.args(["--recursive", "--parents"]).args(FILES).arg(parent).current_dir(CRATE);
    run(copy)?;
    let folder = parent.join("node");
    let link = folder.join("node_modules");
    std::os::unix::fs::symlink(modules()?, &link).with_context(|| format!("creating {}", link.display()))?;
    let mut compiler = Command::new(link.join(".bin/tsc"));
    compiler.current_dir(&folder);
    run(compiler)?;
    Ok(folder)
}

/// Returns a `node_modules` folder with the package's dependencies. The first call installs them with npm.
///
/// # Errors
///
/// If npm is missing or fails.
pub fn modules() -> Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    MANIFEST.hash(&mut hasher);
    let folder = programs()?.join(format!("node-{:x}", hasher.finish()));
    build_once(&folder, |unfinished| install(unfinished, MANIFEST))?;
    Ok(folder.join("node_modules"))
}

fn install(folder: &Path, manifest: &[u8]) -> Result<()> {
    fs::write(folder.join("package.json"), manifest).with_context(|| "copying package.json".to_owned())?;
    let mut npm = Command::new("npm");
    npm.args(["install", "--loglevel=error", "--ignore-scripts", "--no-audit", "--no-fund"])
        .current_dir(folder);
    let status = npm
        .stdin(Stdio::null())
        .status()
        .with_context(|| "starting npm: run `cargo xtask setup`".to_owned())?;
    if status.success() {
        Ok(())
    } else {
        Err(Error::new("npm failed to install the package's dependencies"))
    }
}
