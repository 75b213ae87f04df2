//! Which unsafe settings a store accepts, and what it does about the others.

use aftercommit_core::{ConfigError, Fault, Finding, StoreError};

/// The source of a [`Fault::Unsafe`] error at startup.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UnsafeSettings {
    /// The refused settings, by the names that the options' `allow_unsafe_setting` takes.
    pub names: Vec<&'static str>,
}

/// The settings that only protect the server's files, which some storage makes unnecessary. With any other, commits are lost.
const OF_STORAGE: [&str; 4] = ["fsync", "full_page_writes", "innodb_doublewrite", "innodb_flush_method"];

impl UnsafeSettings {
    /// Returns those of the settings that suitable storage can make safe.
    #[must_use]
    pub fn of_storage(&self) -> Vec<&'static str> {
        self.names.iter().copied().filter(|name| OF_STORAGE.contains(name)).collect()
    }
}

impl std::fmt::Display for UnsafeSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.of_storage().as_slice() {
            [] => write!(f, "no storage makes {} safe", self.names.join(", ")),
            names => write!(f, "the option allow_unsafe_setting does not include {}", names.join(", ")),
        }
    }
}

impl std::error::Error for UnsafeSettings {}

/// An unsafe setting that the database has: the name that accepts it, and its description.
pub(crate) type Unsafe = (&'static str, Finding);

/// The unsafe settings that a store's options accept.
#[derive(Clone, Debug, Default)]
pub(crate) struct Accepted {
    pub(crate) all: bool,
    names: Vec<&'static str>,
}

impl Accepted {
    /// `known` are the names that the database has.
    pub(crate) fn add(&mut self, name: &str, known: &[&'static str]) -> Result<(), ConfigError> {
        let unknown = || ConfigError::Invalid {
            what: "the unsafe setting to allow",
            reason: format!("{name:?} is not checked on this database; use one of {}", known.join(", ")),
        };
        self.names.push(known.iter().find(|known| known.eq_ignore_ascii_case(name)).ok_or_else(unknown)?);
        Ok(())
    }

    pub(crate) fn includes(&self, name: &str) -> bool {
        self.all || self.names.contains(&name)
    }

    /// Logs the settings that are accepted, and fails if there are others.
    pub(crate) fn check(&self, found: impl IntoIterator<Item = Unsafe>) -> Result<(), StoreError> {
        let (accepted, refused): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|(name, _)| self.includes(name));
        let what = |found: &[Unsafe]| {
            format!("commits are not durable: {}", describe(found.iter().map(|(_, it)| it)))
        };
        if !accepted.is_empty() {
            tracing::warn!("{}", what(&accepted));
        }
        if refused.is_empty() {
            return Ok(());
        }
        let mut names = Vec::from_iter(refused.iter().map(|(name, _)| *name));
        names.dedup();
        Err(StoreError::new(Fault::Unsafe, what(&refused)).with_source(UnsafeSettings { names }))
    }

    /// A setting that is accepted by name becomes a warning. `all` changes nothing, because programs that only inspect a database set it.
    #[cfg(any(test, feature = "sqlx-postgres", feature = "sqlx-mysql"))]
    pub(crate) fn findings(&self, found: impl IntoIterator<Item = Unsafe>) -> Vec<Finding> {
        let finding = |(name, found): Unsafe| {
            if self.names.contains(&name) {
                Finding::warn(&found.place, format!("{} (accepted as {name})", found.what), found.fix())
            } else {
                found
            }
        };
        found.into_iter().map(finding).collect()
    }
}

/// Statements that write but change nothing, because a commit is synced only if it has written.
pub(crate) fn own_write() -> String {
    let id = uuid::Uuid::new_v4();
    format!(
        "INSERT INTO {{attempts}} (consumer_name, message_id) VALUES ('aftercommit', '{id}'); \
         DELETE FROM {{attempts}} WHERE consumer_name = 'aftercommit' AND message_id = '{id}'"
    )
}

pub(crate) fn describe<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> String {
    Vec::from_iter(findings.into_iter().map(|it| format!("{}: {}; {}", it.place, it.what, it.fix())))
        .join("; ")
}

#[cfg(test)]
mod tests {
    use std::error::Error as _;

    use aftercommit_core::Severity;

    use super::*;

    const KNOWN: [&str; 2] = ["fsync", "full_page_writes"];

    fn found() -> [Unsafe; 2] {
        KNOWN.map(|name| (name, Finding::refuse(format!("{name} = off"), "what", "fix")))
    }

    #[test]
    fn accepting_one_setting_leaves_the_others_refused() {
        let mut accepted = Accepted::default();
        accepted.add("FULL_PAGE_WRITES", &KNOWN).unwrap();
        let error = accepted.check(found()).unwrap_err();
        assert_eq!(error.to_string(), "commits are not durable: fsync = off: what; fix");
        assert_eq!(error.source().unwrap().downcast_ref::<UnsafeSettings>().unwrap().names, ["fsync"]);
        let severities = Vec::from_iter(accepted.findings(found()).iter().map(|it| it.severity));
        assert_eq!(severities, [Severity::Refuse, Severity::Warn]);
        accepted.add("fsync", &KNOWN).unwrap();
        accepted.check(found()).unwrap();
    }

    #[test]
    fn unknown_name_is_refused_with_the_known_ones() {
        let error = Accepted::default().add("fsnyc", &KNOWN).unwrap_err().to_string();
        assert!(error.contains("\"fsnyc\"") && error.contains("fsync, full_page_writes"), "{error}");
    }
}
