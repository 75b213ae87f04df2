//! File operations whose errors name the path.

use std::fs::{self, File};
use std::path::Path;

use crate::error::{Context, Result};

pub(crate) fn write(file: &Path, text: &str) -> Result<()> {
    fs::write(file, text).with_context(|| format!("writing {}", file.display()))
}

pub(crate) fn create_folder(folder: &Path) -> Result<()> {
    fs::create_dir_all(folder).with_context(|| format!("creating {}", folder.display()))
}

/// Removes a folder if it exists.
pub(crate) fn remove(folder: &Path) -> Result<()> {
    if folder.exists() {
        fs::remove_dir_all(folder).with_context(|| format!("removing {}", folder.display()))?;
    }
    Ok(())
}

/// Waits for the folder's lock, which is held until the returned file is dropped.
pub(crate) fn lock_folder(folder: &Path) -> Result<File> {
    let file = folder.join("lock");
    let lock = File::create(&file).with_context(|| format!("creating {}", file.display()))?;
    lock.lock().with_context(|| format!("locking {}", file.display()))?;
    Ok(lock)
}
