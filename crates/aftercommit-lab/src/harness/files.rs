//! The folder of a run's own files.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::LabError;

/// Made when the first file is named: a run on servers needs none.
#[derive(Default)]
pub(super) struct Files(Option<TempDir>);

impl Files {
    /// The path of a file as a URL has it.
    pub(super) fn in_url(&mut self, name: &str) -> Result<String, LabError> {
        let folder = match &self.0 {
            Some(folder) => folder.path(),
            None => self.0.insert(create()?).path(),
        };
        let path = folder.join(name);
        let path = path.to_str().ok_or_else(|| {
            LabError::Usage(format!(
                "the folder for temporary files is {}, which is not UTF-8, as SQLite needs it: set TMPDIR to another",
                folder.display()
            ))
        })?;
        Ok(path.replace('%', "%25").replace('?', "%3f"))
    }

    pub(super) fn path(&self) -> Option<&Path> {
        self.0.as_ref().map(TempDir::path)
    }

    pub(super) fn remove(&mut self) -> std::io::Result<()> {
        self.0.take().map_or(Ok(()), TempDir::close)
    }
}

/// An empty variable counts as none.
fn create() -> Result<TempDir, LabError> {
    let named = std::env::var_os("TMPDIR").filter(|path| !path.is_empty()).map(PathBuf::from);
    let (parent, why) = match named {
        Some(path) => (path, "which TMPDIR names"),
        // With an empty variable the standard library would answer with the current folder.
        None if std::env::var_os("TMPDIR").is_some() => (PathBuf::from("/tmp"), "as TMPDIR is empty"),
        None => (std::env::temp_dir(), "as TMPDIR is not set"),
    };
    let what = format!("making a folder for temporary files in {}, {why}", parent.display());
    tempfile::Builder::new().prefix("aftercommit-").tempdir_in(parent).map_err(LabError::doing(what))
}
