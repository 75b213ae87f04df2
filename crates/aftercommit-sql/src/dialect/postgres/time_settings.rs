//! The `TimeZone` and `DateStyle` that the server gives a client which asks for none.
//!
//! sqlx sets both in its startup packet. That also replaces the values that RESET and `pg_settings` show, and only a superuser
//! may read the configuration files. So the store opens one connection without sqlx, whose startup reports the defaults.

mod startup;
mod transport;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Fault, StoreError};
use futures_util::FutureExt as _;
use sqlx::SqlStr;
use sqlx::postgres::PgConnectOptions;
use tokio::sync::Mutex;

use super::driver::with_timeout;
use super::servers::address;
use crate::names::shared_sql;

struct Parameter {
    name: &'static str,
    /// What sqlx sets it to.
    of_sqlx: &'static str,
    /// The environment variable from which libpq sets it.
    variable: &'static str,
}

const PARAMETERS: [Parameter; 2] = [
    Parameter { name: "TimeZone", of_sqlx: "UTC", variable: "PGTZ" },
    Parameter { name: "DateStyle", of_sqlx: "ISO, MDY", variable: "PGDATESTYLE" },
];

/// The statements that apply the settings to a transaction, each preceded by a semicolon. The default applies none.
#[derive(Clone, Default)]
pub(super) struct TimeSettings(Arc<str>);

impl TimeSettings {
    /// Adds the settings to the SQL that begins a transaction.
    pub(super) fn after(&self, begin: &SqlStr) -> SqlStr {
        if self.0.is_empty() { begin.clone() } else { shared_sql([begin.as_str(), &self.0].concat()) }
    }
}

/// Reads the settings once, and again when the pool has moved to another server.
pub(super) struct TimeSettingsCache {
    /// Whether the connections are known to have sqlx's values. An application may change them in its own pool.
    is_own_pool: bool,
    timeout: Duration,
    /// With the server's address and port, because the address of a Unix socket is only its directory.
    known: Mutex<Option<((String, u16), TimeSettings)>>,
}

impl TimeSettingsCache {
    pub(super) fn new(is_own_pool: bool, timeout: Duration) -> Self {
        Self { is_own_pool, timeout, known: Mutex::default() }
    }

    /// Cancel safe.
    pub(super) async fn get(&self, server: &PgConnectOptions) -> Result<TimeSettings, StoreError> {
        let key = (address(server), server.get_port());
        let reading = async {
            // Held while reading, so that the lanes together open one connection.
            let mut known = self.known.lock().await;
            if let Some((_, settings)) = known.as_ref().filter(|(of, _)| *of == key) {
                return Ok(settings.clone());
            }
            // Boxed, because it is large and rarely needed.
            let settings = self.read(server).boxed().await?;
            *known = Some((key.clone(), settings.clone()));
            Ok(settings)
        };
        with_timeout(self.timeout, reading).await.map_err(|source| {
            let (fault, fix) = match source {
                sqlx::Error::Protocol(_) => {
                    (Fault::Refused, "connect to PostgreSQL directly or through PgBouncer")
                }
                _ => (
                    Fault::Unavailable,
                    "check that the server accepts one more connection, and that PGTZ and PGDATESTYLE are valid or unset",
                ),
            };
            let (address, _) = &key;
            let what = format!("failed to read TimeZone and DateStyle from PostgreSQL at {address}; {fix}");
            StoreError::new(fault, what).with_source(source)
        })
    }

    async fn read(&self, server: &PgConnectOptions) -> Result<TimeSettings, sqlx::Error> {
        let requested = Vec::from_iter(PARAMETERS.iter().filter_map(|parameter| {
            let value = std::env::var(parameter.variable).ok()?;
            (!value.is_empty() && !value.eq_ignore_ascii_case("default")).then_some((parameter.name, value))
        }));
        let reported = startup::reported_parameters(server, &requested).await?;
        let mut sql = String::new();
        for Parameter { name, of_sqlx, .. } in PARAMETERS {
            let value = reported
                .get(&name.to_ascii_lowercase())
                .ok_or_else(|| sqlx::Error::Protocol(format!("the server did not report {name}")))?;
            tracing::debug!(setting = name, value, "handlers' statements use the server's setting");
            if value != of_sqlx || !self.is_own_pool {
                sql += &format!("; SET LOCAL {name} = {}", quoted(value));
            }
        }
        Ok(TimeSettings(sql.into()))
    }
}

/// SET takes only a constant. This form does not depend on `standard_conforming_strings`.
fn quoted(value: &str) -> String {
    format!("E'{}'", value.replace('\\', "\\\\").replace('\'', "''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_cannot_escape_its_quotes() {
        assert_eq!(quoted("German, DMY"), "E'German, DMY'");
        assert_eq!(quoted(r"<a\'b>-2"), r"E'<a\\''b>-2'");
    }
}
