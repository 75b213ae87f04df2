//! PostgreSQL URLs, as libpq, hosting providers and Prisma write them.

mod keys;
mod parsed;
mod tls;

use std::collections::BTreeSet;
use std::str::FromStr;

use aftercommit_core::ConfigError;
use aftercommit_core::driver::settings::{ENCODING_ADVICE, decoded, url_per_host};
use parking_lot::Mutex;
use sqlx::postgres::PgConnectOptions;
use sqlx_core::Url;

use self::keys::Query;
pub(crate) use self::parsed::PgUrl;
use self::parsed::invalid;
use super::server::check_password_encoding;

/// Parses a `postgres://user:password@host:port/database` URL, with the query keys of sqlx, libpq and Prisma.
///
/// Returns the options for its first host. Further hosts, the timeouts, the pool size and the store's schema take effect only
/// in [`PgInbox::connect`](crate::PgInbox::connect). Keys that are ignored are logged.
///
/// # Errors
/// [`ConfigError`] if the URL is invalid, has an unknown key, or demands a protection that sqlx lacks. The error names the
/// key, never a value.
pub fn postgres_server(url: &str) -> Result<PgConnectOptions, ConfigError> {
    PgUrl::parse(url)?.servers.into_iter().next().ok_or_else(|| invalid("it has no host"))
}

impl PgUrl {
    pub(crate) fn parse(text: &str) -> Result<Self, ConfigError> {
        let (url, warnings) = Self::with_warnings(text)?;
        warnings.iter().for_each(|warning| warn_once(warning));
        Ok(url)
    }

    fn with_warnings(text: &str) -> Result<(Self, Vec<String>), ConfigError> {
        let hosts = url_per_host(text).iter().map(|url| one_host(url)).collect::<Result<Vec<_>, _>>()?;
        let mut query = Query::default();
        for (key, value) in hosts.iter().take(1).flat_map(Url::query_pairs) {
            query.add(text, &key, &value)?;
        }
        let count = query.host_count(hosts.len())?;
        for (index, host) in hosts.iter().cycle().take(count).enumerate() {
            let mut url = host.clone();
            url.query_pairs_mut().clear().extend_pairs(query.for_host(index));
            let server = PgConnectOptions::from_str(url.as_str());
            let server =
                query.finish(server.map_err(|_| unencoded("a percent-encoded part is not UTF-8"))?)?;
            query.url.servers.push(server);
        }
        Ok((query.url, query.warnings))
    }
}

/// Parses a URL with at most one host.
fn one_host(text: &str) -> Result<Url, ConfigError> {
    let url =
        Url::parse(text).or_else(|error| without_host(text).ok_or_else(|| unencoded(&error.to_string())))?;
    if !matches!(url.scheme(), "postgres" | "postgresql") || url.cannot_be_a_base() {
        return Err(invalid("it must look like postgres://user:password@host:port/database"));
    }
    check_password_encoding(&url).map_err(unencoded)?;
    Ok(url)
}

/// libpq allows a user or a port without a host, which is no valid URL. They are moved to the start of the query.
fn without_host(text: &str) -> Option<Url> {
    let (scheme, rest) = text.split_once("://")?;
    let (authority, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let (login, port) = authority.rsplit_once('@').unwrap_or(("", authority));
    // Otherwise the `@` that seems to end the login is part of the password.
    if rest.contains('@') {
        return None;
    }
    let port = if port.is_empty() { port } else { port.strip_prefix(':')? };
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let moved =
        [("user", decoded(user).ok()?), ("password", decoded(password).ok()?), ("port", port.to_owned())];
    let original = Url::parse(&format!("{scheme}://{rest}")).ok()?;
    let mut url = original.clone();
    let moved = moved.iter().filter(|(_, value)| !value.is_empty());
    url.query_pairs_mut().clear().extend_pairs(moved).extend_pairs(original.query_pairs());
    Some(url)
}

/// A program may parse its URL several times.
fn warn_once(warning: &str) {
    static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if LOGGED.lock().insert(warning.to_owned()) {
        tracing::warn!("the PostgreSQL URL: {warning}");
    }
}

fn unencoded(reason: &str) -> ConfigError {
    invalid(format!("{reason}; {ENCODING_ADVICE}"))
}

#[cfg(test)]
mod tests;
