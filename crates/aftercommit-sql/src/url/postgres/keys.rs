//! The query keys of a PostgreSQL URL. sqlx only logs a key that it does not know, so a misspelt `sslmode` would connect
//! without TLS. Every key is therefore passed on, honoured here, ignored with a warning, or refused.

use std::str::FromStr;
use std::time::Duration;

use aftercommit_core::ConfigError;
use aftercommit_core::driver::settings::unknown_key;
use sqlx::postgres::PgConnectOptions;
use sqlx_core::Url;

use super::parsed::{PgUrl, invalid};
use super::tls::Tls;
use crate::names::Name;
use crate::url::server::MIN_POOL_SIZE;

/// The keys that sqlx supports, besides `options[NAME]`.
pub(super) const DRIVER: [&str; 18] = [
    "sslmode",
    "ssl-mode",
    "sslrootcert",
    "ssl-root-cert",
    "ssl-ca",
    "sslcert",
    "ssl-cert",
    "sslkey",
    "ssl-key",
    "statement-cache-capacity",
    "host",
    "hostaddr",
    "port",
    "dbname",
    "user",
    "password",
    "application_name",
    "options",
];

/// These may list one value for each host.
const LISTS: [&str; 3] = ["host", "hostaddr", "port"];

/// Ignoring these weakens no protection.
const IGNORED: [&str; 17] = [
    "client_encoding",
    "gssdelegation",
    "gsslib",
    "keepalives",
    "keepalives_count",
    "keepalives_idle",
    "keepalives_interval",
    "krbsrvname",
    "load_balance_hosts",
    "max_connection_lifetime",
    "max_idle_connection_lifetime",
    "socket_timeout",
    "sslcompression",
    "sslkeylogfile",
    "supa",
    "tcp_user_timeout",
    "workaround",
];

/// What sqlx cannot do, and the values of each key that do not ask for it.
const UNSUPPORTED: [(&str, &[&str], &str); 14] = [
    ("gssencmode", &["disable", "prefer"], "use sslmode=verify-full instead"),
    ("require_auth", &[], "use sslmode=verify-full to authenticate the server"),
    ("requirepeer", &[], "restrict access to the socket's directory instead"),
    ("sslcrl", &[], "remove it if revoked certificates may be accepted"),
    ("sslcrldir", &[], "remove it if revoked certificates may be accepted"),
    ("ssl_min_protocol_version", &["TLSv1", "TLSv1.1", "TLSv1.2"], "set the minimum on the server"),
    ("ssl_max_protocol_version", &["TLSv1.3"], "set the maximum on the server"),
    ("sslcertmode", &["allow"], "remove it"),
    ("sslsni", &["1"], "remove it if the host name may be sent unencrypted"),
    ("sslpassword", &[], "pass a decrypted key in sslkey"),
    ("sslidentity", &[], "convert the file to PEM, and use sslcert and sslkey"),
    ("passfile", &[], "set the environment variable PGPASSFILE instead"),
    ("service", &[], "write the service's settings in the URL"),
    ("replication", &["false", "off", "no", "0"], "remove it"),
];

#[derive(Default)]
pub(super) struct Query {
    pub(super) url: PgUrl,
    pub(super) warnings: Vec<String>,
    for_driver: Vec<(String, String)>,
    fallback_name: Option<String>,
    tls: Tls,
}

impl Query {
    /// `text` is the whole URL.
    pub(super) fn add(&mut self, text: &str, key: &str, value: &str) -> Result<(), ConfigError> {
        let invalid_value = || invalid(format!("invalid value for query key {key:?}"));
        let number = || value.parse::<u32>().map_err(|_| invalid_value());
        // 0 stands for no limit, which would leave a consumer waiting without a report.
        let seconds = || number().map(|seconds| (seconds > 0).then(|| Duration::from_secs(seconds.into())));
        if self.tls.add(key, value).map_err(|()| invalid_value())? {
            return Ok(());
        }
        match (key, value) {
            ("connect_timeout", _) => self.url.connect_timeout = seconds()?,
            ("pool_timeout", _) => self.url.pool_timeout = seconds()?,
            ("connection_limit", _) => {
                if number()? < MIN_POOL_SIZE {
                    self.warnings
                        .push(format!("connection_limit is raised to {MIN_POOL_SIZE}, which a store needs"));
                }
                self.url.pool_size = Some(number()?.max(MIN_POOL_SIZE));
            }
            ("statement_cache_size", _) => {
                self.for_driver.push(("statement-cache-capacity".into(), number()?.to_string()))
            }
            ("fallback_application_name", _) => self.fallback_name = Some(value.to_owned()),
            ("schema", _) if Name::schema(value).is_ok() => self.url.schema = Some(value.to_owned()),
            ("pgbouncer", "true" | "false") | ("pool_mode", "transaction" | "session") => {
                self.url.is_pooled = matches!(value, "true" | "transaction");
            }
            ("target_session_attrs", "any" | "read-write" | "primary") => {
                self.url.needs_primary = value != "any"
            }
            ("target_session_attrs", "read-only" | "standby" | "prefer-standby") => {
                return Err(invalid(
                    "target_session_attrs asks for a standby, but a store needs the primary; use read-write",
                ));
            }
            ("schema" | "pgbouncer" | "pool_mode" | "target_session_attrs", _) => return Err(invalid_value()),
            _ if IGNORED.contains(&key) => self.warnings.push(format!("{key} is ignored")),
            _ if is_for_driver(key) => {
                let mut values = value.split(|c| c == ',' && LISTS.contains(&key));
                if !values.all(|value| is_accepted(key, value)) {
                    return Err(invalid_value());
                }
                // Of a repeated key the last counts, except that options accumulate.
                self.for_driver.retain(|(known, _)| known != key || !LISTS.contains(&key));
                self.for_driver.push((key.to_owned(), value.to_owned()));
            }
            _ => {
                let found = UNSUPPORTED.iter().find(|(name, ..)| *name == key);
                let (_, harmless, fix) = found.ok_or_else(|| invalid(unknown_key(text, key)))?;
                if !value.is_empty() && !harmless.contains(&value) {
                    return Err(invalid(format!("the driver cannot honour query key {key:?}; {fix}")));
                }
            }
        }
        Ok(())
    }

    /// The number of hosts, of which the URL has `in_authority` before its path.
    pub(super) fn host_count(&self, in_authority: usize) -> Result<usize, ConfigError> {
        let lists = self.for_driver.iter().filter(|(key, _)| LISTS.contains(&key.as_str()));
        let counts: Vec<_> = lists.map(|(_, list)| list.split(',').count()).chain([in_authority]).collect();
        let most = counts.iter().copied().max().unwrap_or(1);
        if counts.iter().any(|count| ![1, most].contains(count)) {
            return Err(invalid("its lists of hosts and ports differ in length"));
        }
        Ok(most)
    }

    /// The query for sqlx.
    pub(super) fn for_host(&self, index: usize) -> impl Iterator<Item = (&str, &str)> {
        self.for_driver.iter().map(move |(key, value)| {
            let listed = value.split(',').nth(index).filter(|_| LISTS.contains(&key.as_str()));
            (self.tls.driver_key(key), listed.unwrap_or(value))
        })
    }

    /// Applies what sqlx has no key for.
    pub(super) fn finish(&mut self, server: PgConnectOptions) -> Result<PgConnectOptions, ConfigError> {
        let mut server = self.tls.apply(server, &mut self.warnings)?;
        if let Some(name) = self.fallback_name.as_ref().filter(|_| server.get_application_name().is_none()) {
            server = server.application_name(name);
        }
        match (&self.url.schema, self.url.is_pooled) {
            (Some(schema), false) => {
                self.url.without_search_path.push(server.clone());
                server = server.options([("search_path", format!("\"{schema}\""))]);
            }
            (Some(schema), true) if schema != "public" => self.warnings.push(
                "behind a pooler, schema places only the inbox and outbox; set the role's search_path for your own tables".to_owned(),
            ),
            _ => {}
        }
        Ok(if self.url.is_pooled { server.statement_cache_capacity(0) } else { server })
    }
}

fn is_for_driver(key: &str) -> bool {
    let option = key.strip_prefix("options[").and_then(|rest| rest.strip_suffix(']'));
    DRIVER.contains(&key) || option.is_some_and(|name| !name.is_empty())
}

/// Asks sqlx about one key alone, because its error would quote the value.
fn is_accepted(key: &str, value: &str) -> bool {
    let alone = Url::parse_with_params("postgres://localhost", [(key, value)]);
    alone.is_ok_and(|alone| PgConnectOptions::from_str(alone.as_str()).is_ok())
}
