//! MySQL URLs, as sqlx, hosting providers and Prisma write them.
//!
//! sqlx ignores a query key that it does not know, so a misspelt `ssl-mode` would connect without verifying the server. Every key is
//! therefore passed on, honoured here, known to be harmless, or refused.

mod session;

use std::str::FromStr as _;
use std::time::Duration;

use aftercommit_core::ConfigError;
use aftercommit_core::driver::settings::{ENCODING_ADVICE, unknown_key};
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};
use sqlx_core::Url;

use self::session::Session;
use super::server::{MIN_POOL_SIZE, check_password_encoding, trusts_only};

/// The keys that are passed to sqlx as they are.
const DRIVER: [&str; 3] = ["socket", "statement-cache-capacity", "tls-sni-servername"];

/// Other clients' keys for their own pools, caches and types. None changes what the server stores, or weakens a protection.
const IGNORED: [&str; 19] = [
    "allowMultiQueries",
    "autoReconnect",
    "cachePrepStmts",
    "characterEncoding",
    "encoding",
    "interpolateParams",
    "multiStatements",
    "parseTime",
    "pool",
    "prepStmtCacheSize",
    "prepStmtCacheSqlLimit",
    "reconnect",
    "rewriteBatchedStatements",
    "serverVersion",
    "tinyInt1isBit",
    "useLegacyDatetimeCode",
    "useServerPrepStmts",
    "useUnicode",
    "zeroDateTimeBehavior",
];

/// What a URL asks for.
pub(crate) struct MySqlUrl {
    pub(crate) server: MySqlConnectOptions,
    pub(crate) connect_timeout: Option<Duration>,
    pub(crate) pool_timeout: Option<Duration>,
    pub(crate) pool_size: Option<u32>,
}

/// Parses a `mysql://user:password@host:port/database` URL. The scheme may also be `mariadb`.
///
/// It accepts sqlx's query keys, `sslMode`, `tls`, and Prisma's `sslaccept`, `connection_limit`, `connect_timeout` and `pool_timeout`.
/// The last three take effect only in [`MySqlInbox::connect`](crate::MySqlInbox::connect). `enable-cleartext-plugin=true` allows
/// the login that IAM and LDAP authentication use, and requires TLS. Other clients' harmless keys, such as `reconnect` and
/// `serverVersion`, are ignored.
///
/// With `ssl-ca` or `VERIFY_CA`, the server's certificate and name are verified. `VERIFY_CA` skips the name only if the environment
/// variable `SSL_CERT_FILE` names the same file as `ssl-ca`, so that no other certificate authority is trusted.
///
/// Sessions are in UTC unless `timezone` is an offset, a named zone, or `server` for the server's default. Their character set is
/// `utf8mb4` whatever `charset` names, because sqlx sends only UTF-8.
///
/// # Errors
/// [`ConfigError`] if the URL is invalid or has an unknown key. The error names the key, never a value.
pub fn mysql_server(url: &str) -> Result<MySqlConnectOptions, ConfigError> {
    Ok(MySqlUrl::parse(url)?.server)
}

impl MySqlUrl {
    pub(crate) fn parse(text: &str) -> Result<Self, ConfigError> {
        let mut url = Url::parse(text).map_err(|error| unencoded(&error.to_string()))?;
        if !matches!(url.scheme(), "mysql" | "mariadb") || url.cannot_be_a_base() {
            return Err(invalid("it must look like mysql://user:password@host:port/database"));
        }
        check_password_encoding(&url).map_err(unencoded)?;
        let mut connect_timeout = None;
        let mut pool_timeout = None;
        let mut pool_size = None;
        let mut for_driver = Vec::new();
        let mut session = Session::default();
        let mut allows_cleartext = false;
        for (key, value) in url.query_pairs().into_owned() {
            let invalid_value = || invalid(format!("invalid value for query key {key:?}"));
            let number = || value.parse::<u32>().map_err(|_| invalid_value());
            // 0 stands for no limit, which would leave a consumer waiting without a report.
            let seconds =
                || number().map(|seconds| (seconds > 0).then(|| Duration::from_secs(seconds.into())));
            match key.as_str() {
                "connect_timeout" => connect_timeout = seconds()?,
                "pool_timeout" => pool_timeout = seconds()?,
                "connection_limit" => pool_size = Some(number()?.max(MIN_POOL_SIZE)),
                "charset" => session.charset = Some(value),
                "collation" => session.collation = Some(value),
                "timezone" | "time-zone" => session.time_zone = Some(value),
                "enable-cleartext-plugin" | "enable_cleartext_plugin" | "allowCleartextPasswords" => {
                    allows_cleartext = switch(&value).ok_or_else(invalid_value)?;
                }
                // These logins are always allowed, so a URL that forbids one cannot be honoured.
                "allowNativePasswords" | "allowPublicKeyRetrieval" | "get-server-public-key" => {
                    switch(&value).filter(|is_on| *is_on).ok_or_else(invalid_value)?;
                }
                key if IGNORED.contains(&key) => {}
                _ => {
                    let pair = driver_pair(&key, &value).ok_or_else(|| invalid(unknown_key(text, &key)))?;
                    // sqlx's own error would quote the value.
                    let alone =
                        Url::parse_with_params("mysql://localhost", [&pair]).map_err(|_| invalid_value())?;
                    MySqlConnectOptions::from_str(alone.as_str()).map_err(|_| invalid_value())?;
                    for_driver.push(pair);
                }
            }
        }
        let has = |key| for_driver.iter().any(|(name, _)| *name == key);
        if has("ssl-cert") != has("ssl-key") {
            return Err(invalid(
                "a client certificate needs both ssl-cert and ssl-key; pass the server's CA in ssl-ca",
            ));
        }
        if !has("ssl-mode") && allows_cleartext {
            for_driver.push(("ssl-mode", "REQUIRED".to_owned()));
        }
        // Of a repeated key the last counts.
        let authority = for_driver.iter().rfind(|(name, _)| *name == "ssl-ca").map(|(_, file)| file.clone());
        url.query_pairs_mut().clear().extend_pairs(for_driver);
        let server = MySqlConnectOptions::from_str(url.as_str())
            .map_err(|_| unencoded("a percent-encoded part is not UTF-8"))?;
        let mode = effective_mode(server.get_ssl_mode(), authority.as_deref());
        if allows_cleartext && matches!(mode, MySqlSslMode::Disabled | MySqlSslMode::Preferred) {
            return Err(invalid(
                "a cleartext password needs TLS; set ssl-mode to VERIFY_IDENTITY or REQUIRED",
            ));
        }
        let server = session.apply(server).ssl_mode(mode).enable_cleartext_plugin(allows_cleartext);
        Ok(Self { server, connect_timeout, pool_timeout, pool_size })
    }
}

/// Raises a mode in which sqlx would ignore the URL's certificate `authority`, or accept another host's public certificate.
fn effective_mode(mode: MySqlSslMode, authority: Option<&str>) -> MySqlSslMode {
    let authority = authority.filter(|file| !file.is_empty());
    match mode {
        MySqlSslMode::VerifyCa if !authority.is_some_and(trusts_only) => MySqlSslMode::VerifyIdentity,
        MySqlSslMode::Preferred | MySqlSslMode::Required if authority.is_some() => {
            MySqlSslMode::VerifyIdentity
        }
        _ => mode,
    }
}

/// Returns a key and value as sqlx names them, or `None` for an unknown key.
fn driver_pair(key: &str, value: &str) -> Option<(&'static str, String)> {
    let (key, value) = match (key, value) {
        ("tls", "true") | ("sslaccept", "strict") => ("ssl-mode", "VERIFY_IDENTITY"),
        ("tls", "skip-verify") | ("sslaccept", "accept_invalid_certs") => ("ssl-mode", "REQUIRED"),
        ("tls", "false") => ("ssl-mode", "DISABLED"),
        ("ssl-mode" | "sslmode" | "sslMode" | "ssl_mode" | "tls" | "sslaccept", _) => ("ssl-mode", value),
        ("ssl-ca" | "sslca" | "ssl_ca", _) => ("ssl-ca", value),
        ("ssl-cert" | "sslcert" | "ssl_cert", _) => ("ssl-cert", value),
        ("ssl-key" | "sslkey" | "ssl_key", _) => ("ssl-key", value),
        _ => (DRIVER.into_iter().find(|known| *known == key)?, value),
    };
    Some((key, value.to_owned()))
}

fn switch(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "1" | "on" => Some(true),
        "false" | "0" | "off" => Some(false),
        _ => None,
    }
}

fn unencoded(reason: &str) -> ConfigError {
    invalid(format!("{reason}; {ENCODING_ADVICE}"))
}

fn invalid(reason: impl Into<String>) -> ConfigError {
    ConfigError::Invalid { what: "the MySQL URL", reason: reason.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_spelling_of_tls_selects_its_mode() {
        for (query, mode) in [
            ("", "Preferred"),
            ("ssl-mode=REQUIRED", "Required"),
            ("sslMode=VERIFY_IDENTITY", "VerifyIdentity"),
            ("sslaccept=strict", "VerifyIdentity"),
            ("tls=true", "VerifyIdentity"),
            ("tls=false", "Disabled"),
            ("ssl-ca=/ca.pem", "VerifyIdentity"),
            ("ssl-ca=/ca.pem&ssl-mode=preferred", "VerifyIdentity"),
            ("ssl-ca=/ca.pem&ssl-mode=required", "VerifyIdentity"),
            ("ssl-ca=/ca.pem&ssl-mode=verify_ca", "VerifyIdentity"),
            ("ssl-ca=/ca.pem&ssl-mode=disabled", "Disabled"),
            ("ssl-mode=VERIFY_CA", "VerifyIdentity"),
        ] {
            let server = mysql_server(&format!("mariadb://app@db:3307/shop?{query}")).unwrap();
            assert_eq!(format!("{:?}", server.get_ssl_mode()), mode, "{query}");
            assert_eq!((server.get_port(), server.get_database()), (3307, Some("shop")));
        }
    }

    #[test]
    fn pool_keys_are_read() {
        let url = MySqlUrl::parse("mysql://app@db/shop?connection_limit=2&connect_timeout=3&pool_timeout=0")
            .unwrap();
        assert_eq!(
            (url.pool_size, url.connect_timeout, url.pool_timeout),
            (Some(5), Some(Duration::from_secs(3)), None)
        );
    }

    #[test]
    fn invalid_url_is_refused_without_its_secrets() {
        for (url, reason) in [
            ("mysql://app:secret@db/shop?ssl-mod=REQUIRED", "unknown query key \"ssl-mod\""),
            ("mysql://app@db/shop?ssl-mode=secret", "invalid value for query key \"ssl-mode\""),
            ("mysql://app@db/shop?connection_limit=secret", "invalid value"),
            ("mysql://app@db/shop?sslcert=secret.pem", "ssl-ca"),
            ("mysql://app:1/secret@db/shop", "an @ after the host"),
            ("mysql://app:secret#1@db/shop", "%"),
            ("postgres://app:secret@db/shop", "must look like mysql://"),
        ] {
            let error = mysql_server(url).map(drop).unwrap_err().to_string();
            assert!(error.contains(reason) && !error.contains("secret"), "{url}: {error}");
        }
    }
}
