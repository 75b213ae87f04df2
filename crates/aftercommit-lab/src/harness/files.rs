//! A run's temporary directory.

use std::path::PathBuf;

use aftercommit_diagnostics::command::CommandError;
use tempfile::TempDir;

use crate::Watch;
use crate::error::doing;

/// Created on first use: a run that uses only servers needs none.
#[derive(Default)]
pub(super) struct Files(Option<TempDir>);

impl Files {
    /// Returns the path of a file in the directory, escaped for a URL.
    pub(super) fn in_url(&mut self, name: &str) -> Result<String, CommandError> {
        let folder = match &self.0 {
            Some(folder) => folder.path(),
            None => self.0.insert(create()?).path(),
        };
        let path = folder.join(name);
        let path = path.to_str().ok_or_else(|| {
            CommandError::Usage(format!(
                "the path of the temporary directory {} is not UTF-8, which SQLite requires; set TMPDIR to another",
                folder.display()
            ))
        })?;
        Ok(path.replace('%', "%25").replace('?', "%3f"))
    }

    /// Needs no server, so it also runs after an aborted cleanup.
    pub(super) fn remove(self, watch: &dyn Watch) -> Result<(), CommandError> {
        let Some(folder) = self.0 else { return Ok(()) };
        let path = folder.path().display().to_string();
        folder.close().map_err(|error| {
            watch.step(&format!("left behind: the directory {path}; remove it with: rm -r '{path}'"));
            doing(format!("removing the directory {path}"))(error)
        })
    }
}

/// An empty `TMPDIR` counts as unset.
fn create() -> Result<TempDir, CommandError> {
    let named = std::env::var_os("TMPDIR").filter(|path| !path.is_empty()).map(PathBuf::from);
    let (parent, why) = match named {
        Some(path) => (path, "from TMPDIR"),
        // `temp_dir` would return the current directory.
        None if std::env::var_os("TMPDIR").is_some() => (PathBuf::from("/tmp"), "TMPDIR is empty"),
        None => (std::env::temp_dir(), "TMPDIR is not set"),
    };
    let what = format!("creating a temporary directory in {} ({why})", parent.display());
    tempfile::Builder::new().prefix("aftercommit-").tempdir_in(parent).map_err(doing(what))
}
