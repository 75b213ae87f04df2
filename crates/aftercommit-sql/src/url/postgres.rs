use std::str::FromStr;

use aftercommit_core::ConfigError;
use sqlx::postgres::PgConnectOptions;
use sqlx_core::Url;

/// The query keys that sqlx supports, besides `options[NAME]`. sqlx only logs other keys, so a mistyped `sslmode` would
/// silently connect without TLS.
const KEYS: [&str; 18] = [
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

/// Parses a `postgres://user:password@host:port/database` URL, with the query keys that sqlx supports.
///
/// # Errors
/// [`ConfigError`] if the URL is invalid or has a query key that sqlx would ignore. The error names the key, never a
/// value.
pub fn postgres_server(url: &str) -> Result<PgConnectOptions, ConfigError> {
    let parsed = Url::parse(url).map_err(|error| unencoded(&error.to_string()))?;
    if !matches!(parsed.scheme(), "postgres" | "postgresql") || parsed.cannot_be_a_base() {
        return Err(invalid("it must look like postgres://user:password@host:port/database"));
    }
    let has_user = !parsed.username().is_empty() || parsed.password().is_some();
    if !has_user && after_host(&parsed).contains('@') {
        return Err(unencoded("it has an @ after the host"));
    }
    if parsed.fragment().is_some() {
        return Err(unencoded("it contains a #"));
    }
    for (key, value) in parsed.query_pairs() {
        if !is_known(&key) {
            return Err(invalid(format!("unknown query key {key:?}")));
        }
        let alone = Url::parse_with_params("postgres://localhost", [(&key, &value)]);
        if !alone.is_ok_and(|alone| PgConnectOptions::from_str(alone.as_str()).is_ok()) {
            return Err(invalid(format!("invalid value for query key {key:?}")));
        }
    }
    PgConnectOptions::from_str(url).map_err(|_| unencoded("a percent-encoded part is not UTF-8"))
}

fn is_known(key: &str) -> bool {
    let option = key.strip_prefix("options[").and_then(|rest| rest.strip_suffix(']'));
    KEYS.contains(&key) || option.is_some_and(|name| !name.is_empty())
}

/// The text where the rest of a password lands if it contains an unencoded `/`, `?` or `#`.
fn after_host(url: &Url) -> String {
    [url.path(), url.query().unwrap_or_default(), url.fragment().unwrap_or_default()].concat()
}

fn unencoded(reason: &str) -> ConfigError {
    invalid(format!(
        "{reason}; in the user name and password, / is written %2F, @ is %40, : is %3A, # is %23, ? is %3F, % is %25"
    ))
}

fn invalid(reason: impl Into<String>) -> ConfigError {
    ConfigError::Invalid { what: "the PostgreSQL URL", reason: reason.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_of_the_driver_is_known_and_no_other() {
        let values = "sslmode=require&ssl-mode=disable&sslrootcert=a&ssl-root-cert=a&ssl-ca=a&sslcert=a&ssl-cert=a\
            &sslkey=a&ssl-key=a&statement-cache-capacity=1&host=h&hostaddr=127.0.0.1&port=1&dbname=d&user=u&password=p\
            &application_name=a&options=-c%20a%3Db&options[search_path]=x";
        let server = postgres_server(&format!("postgres://h/d?{values}")).unwrap();
        assert_eq!((server.get_port(), server.get_application_name()), (1, Some("a")));
        assert_eq!(values.split('&').count(), KEYS.len() + 1);
        for key in ["sslmod", "SSLMODE", "connect_timeout", "options[]", "options[x", "target_session_attrs"]
        {
            let error = postgres_server(&format!("postgres://u:p@h/d?sslmode=require&{key}=secret"));
            let text = error.unwrap_err().to_string();
            assert!(text.contains(&format!("{key:?}")) && !text.contains("secret"), "{text}");
        }
    }

    /// Goes through sqlx, so that a change in its keys shows up here.
    #[test]
    fn a_value_that_is_not_understood_names_its_key() {
        for key in ["sslmode", "statement-cache-capacity", "port", "hostaddr"] {
            let text = postgres_server(&format!("postgres://h/d?{key}=secret")).unwrap_err().to_string();
            assert!(text.contains(&format!("{key:?}")) && !text.contains("secret"), "{text}");
        }
    }

    #[test]
    fn a_password_that_is_not_encoded_is_explained_and_not_shown() {
        for password in ["sec/ret", "1/sec@ret", "sec?ret", "1?ret", "sec#ret", "1#ret", "sec/r@t", "%ff"] {
            let text = postgres_server(&format!("postgres://u:{password}@h/d")).unwrap_err().to_string();
            assert!(text.contains("%2F") && text.contains("%40"), "{password}: {text}");
            assert!(!text.contains("sec") && !text.contains("ret"), "{password}: {text}");
        }
        // These passwords parse correctly.
        for password in ["a@b", "a:b", "a%2Fb", ""] {
            assert_eq!(postgres_server(&format!("postgres://u:{password}@h/d")).unwrap().get_host(), "h");
        }
    }

    #[test]
    fn other_urls_are_rejected() {
        for url in ["", "secret", "postgres:secret", "mysql://u:secret@h/d", "postgres://u:secret@h:x/d"] {
            let text = postgres_server(url).unwrap_err().to_string();
            assert!(
                text.starts_with("the PostgreSQL URL is not valid: ") && !text.contains("secret"),
                "{text}"
            );
        }
        postgres_server("postgresql:///d?host=/var/run/postgresql").unwrap();
    }
}
