//! Node.js packages for the tests that run the Node example.

use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::error::{Context, Error, Result};
use crate::programs::{build_once, programs};

/// Returns a `node_modules` folder with the dependencies of a `package.json`. The first call installs them with npm.
///
/// # Errors
///
/// If npm is missing or fails.
pub fn modules(manifest: &Path) -> Result<PathBuf> {
    let text = fs::read(manifest).with_context(|| format!("reading {}", manifest.display()))?;
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    let folder = programs()?.join(format!("node-{:x}", hasher.finish()));
    build_once(&folder, |unfinished| install(unfinished, &text))?;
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
    if status.success() { Ok(()) } else { Err(Error::new("npm failed to install the example's packages")) }
}
