//! The directory that setup installs into, and programs on `PATH`.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::error::{Context, Error, Result};
use crate::files::{create_folder, lock_folder, remove};

/// `AFTERCOMMIT_PROGRAMS_DIR`, or a folder per user under `/var/tmp`: it outlives the servers' data.
pub(crate) fn programs() -> Result<PathBuf> {
    let uid = rustix::process::geteuid().as_raw();
    let given = std::env::var_os("AFTERCOMMIT_PROGRAMS_DIR").filter(|folder| !folder.is_empty());
    let folder =
        given.map_or_else(|| PathBuf::from(format!("/var/tmp/aftercommit-programs-{uid}")), PathBuf::from);
    std::path::absolute(&folder).with_context(|| format!("resolving {}", folder.display()))
}

/// Whether a directory on `PATH` contains `program`.
#[must_use]
pub fn on_path(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(program).exists())
}

/// The value of `PATH` with `directory` in front.
pub(crate) fn path_with(directory: &Path) -> OsString {
    let mut path = directory.as_os_str().to_owned();
    if let Some(rest) = std::env::var_os("PATH") {
        path.push(":");
        path.push(rest);
    }
    path
}

/// The version in the name of an entry of `directory`: `4.2.5` for `rabbit-4.2.5` or `rabbit-4.2.5.jar`.
pub(crate) fn version_in(directory: &Path, name: &str) -> Result<String> {
    let entries = fs::read_dir(directory).with_context(|| format!("reading {}", directory.display()))?;
    let version = entries.flatten().find_map(|entry| {
        let file = entry.file_name().into_string().ok()?;
        let version = file.strip_prefix(name)?.strip_prefix('-')?.trim_end_matches(".jar");
        version.starts_with(|c: char| c.is_ascii_digit()).then(|| version.to_owned())
    });
    version.ok_or_else(|| Error::new(format!("{} contains no {name}: reinstall it", directory.display())))
}

pub(crate) fn lock() -> Result<File> {
    let programs = programs()?;
    create_folder(&programs)?;
    lock_folder(&programs)
}

/// Like [`build`], unless the folder exists or another process builds it meanwhile.
pub(crate) fn build_once(folder: &Path, fill: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let _lock = (!folder.exists()).then(lock).transpose()?;
    if folder.exists() { Ok(()) } else { build(folder, fill) }
}

/// Builds a folder under a temporary name, so that an interrupted run never looks complete.
pub(crate) fn build(folder: &Path, fill: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let unfinished = folder.with_extension("unfinished");
    remove(&unfinished)?;
    fs::create_dir(&unfinished).with_context(|| format!("creating {}", unfinished.display()))?;
    fill(&unfinished)?;
    remove(folder)?;
    fs::rename(&unfinished, folder).with_context(|| format!("renaming {}", unfinished.display()))
}
