//! The server's settings, and which of them a store cannot run with.

use std::collections::HashMap;

use aftercommit_core::{Fault, Finding, StoreError};

use crate::durability::Unsafe;

/// Returns names and values. A server omits those that it does not have.
pub(super) const QUERY: &str = "SHOW VARIABLES WHERE Variable_name IN ('version', 'read_only', 'transaction_read_only', 'tx_read_only', \
    'innodb_read_only', 'aurora_version', \
    'innodb_flush_log_at_trx_commit', 'innodb_doublewrite', 'innodb_flush_method', 'log_bin', 'sql_log_bin', 'sync_binlog', \
    'binlog_format', 'wsrep_on', 'group_replication_single_primary_mode'); SHOW GLOBAL STATUS LIKE 'Innodb\\_redo\\_log\\_enabled'";

/// Earlier versions of MySQL can lose an XA transaction from the binary log in a crash, and those of MariaDB lack `SKIP LOCKED`.
const MIN_MYSQL: [u32; 3] = [8, 0, 30];
const MIN_MARIADB: [u32; 3] = [10, 6, 0];

pub(super) const UNSAFE_NAMES: [&str; 9] = [
    "innodb_flush_log_at_trx_commit",
    "sync_binlog",
    "innodb_flush_method",
    "innodb_doublewrite",
    "innodb_redo_log_enabled",
    "sql_log_bin",
    "wsrep_on",
    "group_replication_single_primary_mode",
    "non_transactional_tables",
];

pub(super) struct Settings(pub(super) HashMap<String, String>);

impl Settings {
    /// Returns `name = value` if the server has the setting and the value satisfies the test.
    fn find(&self, name: &str, test: impl Fn(&str) -> bool) -> Option<String> {
        self.0.get(name).filter(|value| test(value)).map(|value| format!("{name} = {value}"))
    }

    fn is(&self, name: &str, values: &[&str]) -> Option<String> {
        self.find(name, |value| values.iter().any(|listed| listed.eq_ignore_ascii_case(value)))
    }

    /// Returns the setting if the server has a binary log.
    fn with_binlog(&self, setting: Option<String>) -> Option<String> {
        self.is("log_bin", &["ON"]).and(setting)
    }

    /// Returns a setting that concerns InnoDB's files, unless the server is Aurora, which has a storage service instead.
    fn with_files(&self, setting: Option<String>) -> Option<String> {
        setting.filter(|_| !self.0.contains_key("aurora_version"))
    }

    pub(super) fn can_write(&self) -> Result<(), StoreError> {
        let version = self.0.get("version").map_or("", String::as_str);
        let numbers = version.split(['.', '-']).take(3).map(|number| number.parse().unwrap_or(0));
        let read_only = ["read_only", "transaction_read_only", "tx_read_only", "innodb_read_only"]
            .iter()
            .find_map(|name| self.find(name, |it| it != "OFF"));
        let (fault, what) = if numbers.lt(if version.contains("MariaDB") { MIN_MARIADB } else { MIN_MYSQL }) {
            (
                Fault::Schema,
                format!(
                    "the server's version {version} is too old; MySQL 8.0.30, MariaDB 10.6 or later is required"
                ),
            )
        } else if let Some(setting) = read_only {
            (
                Fault::Unavailable,
                format!(
                    "the server is read-only ({setting}); connect to the primary or the writer endpoint, or wait for a promotion"
                ),
            )
        } else if let Some(setting) = self.with_binlog(self.is("binlog_format", &["STATEMENT"])) {
            (
                Fault::Schema,
                format!("{setting} does not allow writes at READ COMMITTED; set binlog_format = ROW"),
            )
        } else {
            return Ok(());
        };
        Err(StoreError::new(fault, what))
    }

    /// In the order of [`UNSAFE_NAMES`].
    pub(super) fn unsafe_settings(&self) -> impl Iterator<Item = Unsafe> {
        const LOSES: &str = "a crash can lose recent commits";
        const PRIMARIES: &str =
            "row locks do not reach the other primaries, so two instances can process one message";
        [
            (
                self.is("innodb_flush_log_at_trx_commit", &["0", "2"]),
                LOSES,
                "set innodb_flush_log_at_trx_commit = 1, with SET GLOBAL and in my.cnf, or in the hosted service's parameters",
            ),
            (
                self.with_binlog(self.find("sync_binlog", |value| value != "1")),
                LOSES,
                "set sync_binlog = 1, with SET GLOBAL and in my.cnf, or in the hosted service's parameters",
            ),
            (
                self.with_files(self.is("innodb_flush_method", &["nosync", "littlesync"])),
                LOSES,
                "remove it from my.cnf or the hosted service's parameters, and restart",
            ),
            (
                self.with_files(self.is("innodb_doublewrite", &["OFF", "DETECT_ONLY"])),
                "a machine crash can corrupt committed rows",
                "set innodb_doublewrite = ON in my.cnf or the hosted service's parameters and restart, unless the storage writes pages \
                 atomically, as with RDS Optimized Writes",
            ),
            (
                self.with_files(self.is("Innodb_redo_log_enabled", &["OFF"])),
                "a crash loses all data",
                "run ALTER INSTANCE ENABLE INNODB REDO_LOG",
            ),
            (
                self.with_binlog(self.is("sql_log_bin", &["OFF"])),
                "replicas do not receive this connection's commits, so a failover loses them",
                "do not set it on the pool's connections",
            ),
            (self.is("wsrep_on", &["ON"]), PRIMARIES, "use a server that is not part of a Galera cluster"),
            (
                self.is("group_replication_single_primary_mode", &["OFF"]),
                PRIMARIES,
                "switch the group to single-primary mode",
            ),
        ]
        .into_iter()
        .zip(UNSAFE_NAMES)
        .filter_map(|((setting, what, fix), name)| Some((name, Finding::refuse(setting?, what, fix))))
    }

    /// What XA transactions do to the readers of the server's binary log, if it has one.
    pub(super) fn xa_in_binlog(&self) -> Option<Finding> {
        self.is("log_bin", &["ON"]).map(|_| {
            Finding::warn(
                "XA transactions in the binary log",
                "some change data capture tools, such as Maxwell, stop at them even if they watch another database, and a replica with \
                 filters logs errors or stops",
                "if no handler or procedure commits, pass --mysql-transactions plain, or remove plain_transactions(false) from \
                 MySqlInboxOptions",
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &str) -> Settings {
        Settings(
            pairs
                .split(' ')
                .filter_map(|pair| pair.split_once('='))
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
        )
    }

    #[test]
    fn old_and_read_only_servers_are_refused() {
        for (pairs, fault) in [
            ("version=8.0.30 read_only=OFF", None),
            ("version=9.1.0-commercial binlog_format=STATEMENT log_bin=OFF", None),
            ("version=10.6.0-MariaDB-log", None),
            ("version=8.0.29", Some(Fault::Schema)),
            ("version=10.5.27-MariaDB", Some(Fault::Schema)),
            ("version=8.4.2 binlog_format=STATEMENT log_bin=ON", Some(Fault::Schema)),
            ("version=8.4.2 read_only=ON", Some(Fault::Unavailable)),
            ("version=8.0.39 read_only=OFF innodb_read_only=ON", Some(Fault::Unavailable)),
            ("version=10.11.2-MariaDB tx_read_only=ON", Some(Fault::Unavailable)),
        ] {
            assert_eq!(settings(pairs).can_write().err().map(|error| error.fault()), fault, "{pairs}");
        }
    }

    #[test]
    fn each_unsafe_setting_is_named() {
        let named =
            |pairs| Vec::from_iter(settings(pairs).unsafe_settings().map(|(_, finding)| finding.place));
        assert_eq!(
            named("innodb_flush_log_at_trx_commit=3 log_bin=OFF sync_binlog=0 sql_log_bin=OFF wsrep_on=OFF"),
            [""; 0]
        );
        assert_eq!(
            named("log_bin=ON sync_binlog=100 sql_log_bin=OFF"),
            ["sync_binlog = 100", "sql_log_bin = OFF"]
        );
        for setting in [
            "innodb_flush_log_at_trx_commit=2",
            "innodb_doublewrite=DETECT_ONLY",
            "innodb_flush_method=nosync",
            "Innodb_redo_log_enabled=OFF",
            "wsrep_on=ON",
            "group_replication_single_primary_mode=OFF",
        ] {
            assert_eq!(named(setting), [setting.replace('=', " = ")]);
        }
    }

    #[test]
    fn aurora_is_refused_only_for_what_applies_to_its_storage() {
        let aurora = "aurora_version=3.08.0 innodb_doublewrite=OFF innodb_flush_method=nosync Innodb_redo_log_enabled=OFF";
        let refused = |commits| {
            let settings = settings(&format!("{aurora} innodb_flush_log_at_trx_commit={commits}"));
            Vec::from_iter(settings.unsafe_settings().map(|(name, _)| name))
        };
        assert_eq!(refused(1), [""; 0]);
        assert_eq!(refused(0), ["innodb_flush_log_at_trx_commit"]);
    }

    #[test]
    fn each_unsafe_setting_is_accepted_by_its_own_name() {
        let all = settings(
            "log_bin=ON innodb_flush_log_at_trx_commit=0 sync_binlog=0 innodb_flush_method=nosync innodb_doublewrite=OFF \
             Innodb_redo_log_enabled=OFF sql_log_bin=OFF wsrep_on=ON group_replication_single_primary_mode=OFF",
        );
        let is_own =
            |(name, finding): &Unsafe| finding.place.to_lowercase().starts_with(&format!("{name} = "));
        assert_eq!(all.unsafe_settings().filter(is_own).count(), 8);
    }
}
