//! The check of the linked SQLite library, for the store and the queue file.

use std::sync::Once;

use crate::Finding;

/// The first release without the WAL-reset bug: <https://sqlite.org/wal.html#the_wal_reset_bug>.
const FIXED_IN: [u32; 3] = [3, 51, 3];

/// Returns a finding if `version`, the result of `sqlite_version()`, can corrupt a database in WAL mode.
#[must_use]
pub fn version_finding(version: &str) -> Option<Finding> {
    let numbers = version.split('.').map(|number| number.parse().unwrap_or(0));
    numbers.lt(FIXED_IN).then(|| {
        Finding::risk(
            format!("SQLite {version}"),
            "before 3.51.3, a rare race between connections can corrupt a database in WAL mode",
            "run `cargo update libsqlite3-sys`; if `cargo tree -i libsqlite3-sys` shows a crate that needs the old version, \
             such as sqlx 0.8, upgrade it",
        )
    })
}

/// Logs the [finding](version_finding), once per process, because all connections share the library.
pub fn warn_if_outdated(version: &str) {
    static LOGGED: Once = Once::new();
    if let Some(finding) = version_finding(version) {
        LOGGED.call_once(|| tracing::warn!("{finding}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Concern, Severity};

    #[test]
    fn only_versions_before_the_fix_are_reported() {
        for old in ["3.46.0", "3.51.2", "3.9.0", "3.51"] {
            let finding = version_finding(old).unwrap();
            assert_eq!((finding.severity, finding.concern), (Severity::Warn, Concern::Loss));
            assert!(finding.place.ends_with(old) && finding.fix().contains("sqlx 0.8"), "{finding}");
        }
        for fixed in ["3.51.3", "3.51.10", "3.53.0", "3.100.0", "4.0.0"] {
            assert_eq!(version_finding(fixed), None, "{fixed}");
        }
    }
}
