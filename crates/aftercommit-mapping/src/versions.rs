//! The schema versions that a table handles.

use aftercommit::core::driver::dead_letter::readable;
use aftercommit::core::driver::envelope::header::SCHEMA_VERSION;

use crate::parameter::Parameter;
use crate::source::Part;
use crate::value::MAX_QUOTED;

/// The version of a message that states none, as in a router.
pub const FIRST_VERSION: &str = "1";

/// Which versions of its event types a table handles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Versions {
    /// Only the first, because the table does not mention versions.
    Unstated,
    /// Those of its key `version`.
    Named(Vec<String>),
    /// All that no other table of the type names.
    Any,
}

impl Versions {
    /// The versions of a table that has statements and no `version`.
    #[must_use]
    pub fn implied_by(parameters: &[Parameter]) -> Self {
        let reads_version = parameters.iter().any(|parameter| match &parameter.source.part {
            Part::Header(name) => name == SCHEMA_VERSION,
            part => *part == Part::SchemaVersion,
        });
        if reads_version { Self::Any } else { Self::Unstated }
    }

    /// The versions that the table selects by name; empty for [`Any`](Self::Any).
    pub(crate) fn names(&self) -> Vec<&str> {
        match self {
            Self::Unstated => vec![FIRST_VERSION],
            Self::Named(names) => names.iter().map(String::as_str).collect(),
            Self::Any => Vec::new(),
        }
    }

    /// Whether the table selects this version by name.
    pub(crate) fn has(&self, version: &str) -> bool {
        match self {
            Self::Unstated => version == FIRST_VERSION,
            Self::Named(names) => names.iter().any(|name| name == version),
            Self::Any => false,
        }
    }

    /// Whether two tables of one event type would compete for a message, or neither says which versions it is for.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let is_either_named = matches!(self, Self::Named(_)) || matches!(other, Self::Named(_));
        !is_either_named || self.names().iter().any(|name| other.has(name))
    }

    /// The reason for the dead letter of a version that these do not include. `table` is the event type's name in the file.
    pub(crate) fn unknown(&self, table: &str, version: &str) -> String {
        let mut names: Vec<String> = self.names().into_iter().map(toml_value).collect();
        let version = toml_value(&readable(version, MAX_QUOTED));
        names.push(version.clone());
        format!(
            "the table [on.{table:?}] does not handle version {version}; if it suits that version, set version = [{}] in it, or \
             else write a [[on.{table:?}]] table for each version",
            names.join(", ")
        )
    }
}

/// A version as the config file would have it.
fn toml_value(version: &str) -> String {
    let is_plain_number = version.parse::<u16>().is_ok_and(|number| number.to_string() == version);
    if is_plain_number { version.to_owned() } else { format!("{version:?}") }
}
