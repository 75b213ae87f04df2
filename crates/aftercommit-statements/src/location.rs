//! Where a key is in the config file, for errors.

use std::fmt::{self, Display};

use aftercommit_diagnostics::command::CommandError;

/// A key in the file.
#[derive(Clone, Debug)]
pub struct Location {
    /// The path, as the user gave it.
    pub file: String,
    /// From 1.
    pub line: usize,
    /// With its parents; empty for the whole file.
    pub key: String,
}

impl Location {
    /// An error that starts with this place.
    pub fn error(&self, what: impl Display) -> CommandError {
        CommandError::InvalidLine(format!("{self}: {what}"))
    }
}

impl Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.key.is_empty() { "" } else { ": " };
        write!(f, "{}:{}{separator}{}", self.file, self.line, self.key)
    }
}
