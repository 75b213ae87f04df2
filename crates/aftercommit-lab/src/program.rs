use std::fs::File;
use std::io::Read as _;
use std::path::PathBuf;

use aftercommit_diagnostics::command::CommandError;
use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::error::doing;

/// The executable that a run starts as its producer and consumers, and the argument that makes it call
/// [`role`](crate::role).
#[derive(Clone, Debug)]
pub struct Program {
    pub(crate) path: PathBuf,
    pub(crate) argument: &'static str,
}

impl Program {
    /// Uses the current executable, which must call [`role`](crate::role) when started with `argument`.
    ///
    /// # Errors
    /// [`CommandError::Failed`] if the executable's path cannot be determined.
    pub fn this(argument: &'static str) -> Result<Self, CommandError> {
        let path = std::env::current_exe().map_err(doing("finding the current executable"))?;
        Ok(Self { path, argument })
    }

    pub(crate) fn digest(&self) -> Result<String, CommandError> {
        let reading = || doing(format!("reading {}", self.path.display()));
        let mut file = File::open(&self.path).map_err(reading())?;
        let (mut digest, mut buffer) = (Sha256::new(), vec![0; 1 << 16]);
        loop {
            match file.read(&mut buffer).map_err(reading())? {
                0 => break,
                length => digest.update(&buffer[..length]),
            }
        }
        Ok(digest.finalize().iter().map(|byte| format!("{byte:02x}")).collect())
    }
}

/// The version of a program, library or server, for the evidence card.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Component {
    /// The name and version that it reports.
    pub version: String,
    /// The SHA-256 of the executable or of the client's published crate. Servers have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
}

impl Component {
    pub(crate) fn server(name: &str, version: &str) -> Self {
        Self { version: format!("{name} {version}"), sha256: None }
    }

    pub(crate) fn client(version: &str, sha256: &str) -> Self {
        Self { version: version.to_owned(), sha256: Some(sha256.to_owned()) }
    }
}
