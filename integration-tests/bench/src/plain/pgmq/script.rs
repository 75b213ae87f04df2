//! pgmq's SQL-only installation, from its makers' Python client.

use std::fs;

use test_servers::python;
use tokio::task::block_in_place;

use crate::error::{Error, Result};

const PACKAGE: &str = "pgmq==1.1.4";

/// Finds the files without importing the client, so that its dependencies play no part.
const LOCATE: &str =
    "from importlib.metadata import distribution; print(distribution('pgmq').locate_file('pgmq/sql'))";

pub(crate) struct Script {
    /// The version of pgmq, which differs from the package's.
    pub(crate) version: String,
    pub(super) sql: String,
}

impl Script {
    /// The first call installs the package with pip.
    pub(crate) fn fetch() -> Result<Self> {
        block_in_place(Self::read)
    }

    fn read() -> Result<Self> {
        let output = python::with_packages(&[PACKAGE])?.args(["-c", LOCATE]).output()?;
        if !output.status.success() {
            let reason = String::from_utf8_lossy(&output.stderr);
            return Err(Error::new(format!("failed to find the SQL of {PACKAGE}: {reason}")));
        }
        let folder = String::from_utf8(output.stdout)?;
        let read = |name: &str| {
            let file = format!("{}/{name}", folder.trim_end());
            fs::read_to_string(&file).map_err(|error| Error::new(format!("failed to read {file}: {error}")))
        };
        Ok(Self { version: read("VERSION")?.trim().to_owned(), sql: read("pgmq.sql")? })
    }
}
