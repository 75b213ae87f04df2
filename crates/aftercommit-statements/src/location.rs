//! Where a key is in the config file, for errors.

use std::fmt::{self, Display};

use crate::error::CliError;

/// A key in the file.
#[derive(Clone, Debug)]
pub(crate) struct Location {
    pub(super) file: String,
    pub(crate) line: usize,
    pub(super) key: String,
}

impl Location {
    pub(crate) fn error(&self, what: impl Display) -> CliError {
        CliError::InvalidLine(format!("{self}: {what}"))
    }
}

impl Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.key.is_empty() { "" } else { ": " };
        write!(f, "{}:{}{separator}{}", self.file, self.line, self.key)
    }
}
