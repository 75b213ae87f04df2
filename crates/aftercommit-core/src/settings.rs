//! Range checks and URL parsing shared by the broker crates. Errors never echo the input text, which may contain a
//! password.

use std::str::FromStr;
use std::time::Duration;

use percent_encoding::percent_decode_str;

use crate::subscription::ConfigError;

/// The fix for a URL whose user name or password is not percent-encoded.
pub const ENCODING_ADVICE: &str =
    "in the user name and password, / is written %2F, @ is %40, : is %3A, # is %23, ? is %3F, % is %25";

/// Checks that a duration is between `least` and `max` milliseconds, inclusive.
///
/// # Errors
/// [`ConfigError`] if it is zero or out of range.
pub fn between(
    duration: Duration,
    what: &'static str,
    least: usize,
    max: usize,
) -> Result<Duration, ConfigError> {
    let found = usize::try_from(duration.as_millis()).unwrap_or(usize::MAX);
    if found == 0 {
        return Err(ConfigError::Zero { what });
    }
    if found < least {
        return Err(ConfigError::TooSmall { what, found, least, because: "the client library" });
    }
    at_most(found, what, max)?;
    Ok(duration)
}

/// Checks that a number is between 1 and `max`, inclusive.
///
/// # Errors
/// [`ConfigError`] if it is zero or too large.
pub const fn at_most(found: usize, what: &'static str, max: usize) -> Result<usize, ConfigError> {
    match found {
        0 => Err(ConfigError::Zero { what }),
        found if found > max => Err(ConfigError::TooLarge { what, found, max }),
        _ => Ok(found),
    }
}

/// Parses a query value as a number.
///
/// # Errors
/// [`ConfigError::Invalid`] if it is not an integer that fits `N`.
pub fn number<N: FromStr>(what: &'static str, value: &str) -> Result<N, ConfigError> {
    value.parse().map_err(|_| {
        let reason = "expected a whole number within range".to_owned();
        ConfigError::Invalid { what, reason }
    })
}

/// Parses a query value as milliseconds.
///
/// # Errors
/// As [`number`].
pub fn millis(what: &'static str, value: &str) -> Result<Duration, ConfigError> {
    Ok(Duration::from_millis(number(what, value)?))
}

/// Splits `scheme://address?query` into whether the scheme is `tls`, the address and the query, without decoding them.
/// Returns `None` if the scheme is neither `plain` nor `tls`. Unlike URL parsers, it accepts a list of hosts.
#[must_use]
pub fn split_url<'a>(url: &'a str, plain: &str, tls: &str) -> Option<(bool, &'a str, &'a str)> {
    let (scheme, rest) = url.split_once("://").filter(|(scheme, _)| [plain, tls].contains(scheme))?;
    let (address, query) = rest.split_once('?').unwrap_or((rest, ""));
    Some((scheme == tls, address, query))
}

/// The keys and values of a query in order, without decoding them. A key without `=` has an empty value.
pub fn query_pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// Percent-decodes part of a URL.
///
/// # Errors
/// Fails on a `%` that starts no escape (usually an unencoded password), invalid UTF-8 or a NUL.
pub fn decoded(text: &str) -> Result<String, &'static str> {
    let bytes = text.as_bytes();
    let is_escape =
        |at: usize| bytes.get(at + 1..at + 3).is_some_and(|code| code.iter().all(u8::is_ascii_hexdigit));
    if bytes.iter().enumerate().any(|(at, byte)| *byte == b'%' && !is_escape(at)) {
        return Err("a % is not followed by two hexadecimal digits; write a literal % as %25");
    }
    let text = percent_decode_str(text).decode_utf8().map_err(|_| "a percent-encoded part is not UTF-8")?;
    if text.contains('\0') {
        return Err("a percent-encoded part contains NUL");
    }
    Ok(text.into_owned())
}

/// Parses comma-separated hosts into `host:port` strings, with `port` as the default.
///
/// # Errors
/// Fails on an invalid host name or port.
pub fn hosts(text: &str, port: u16) -> Result<Vec<String>, &'static str> {
    text.split(',').map(|text| host(text, port)).collect()
}

/// Splits `scheme://login@host1,host2/rest` into one URL for each host, because URL parsers accept only one.
#[must_use]
pub fn url_per_host(url: &str) -> Vec<String> {
    let Some((scheme, rest)) = url.split_once("://") else { return vec![url.to_owned()] };
    let (authority, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let (login, hosts) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
    hosts.split(',').map(|host| format!("{scheme}://{login}{host}{rest}")).collect()
}

/// Describes an unknown query key of a URL. Quotes it only if it cannot be part of a password with an unencoded `?` or `&`.
#[must_use]
pub fn unknown_key(url: &str, key: &str) -> String {
    let query = url.split_once('?').map_or("", |(_, query)| query);
    let has_value = query.split('&').any(|pair| pair.split_once('=').is_some_and(|(name, _)| name == key));
    if has_value && key.bytes().all(is_host_byte) && !query.contains('@') {
        return format!("unknown query key {key:?}");
    }
    "a query key is unknown; in a password, write ? as %3F, & as %26 and @ as %40".to_owned()
}

fn host(text: &str, default: u16) -> Result<String, &'static str> {
    let (host, port) = match text.rsplit_once(':') {
        // A bracketed IPv6 address without a port.
        Some((_, port)) if port.ends_with(']') => (text, None),
        Some((host, port)) => (host, Some(port)),
        None => (text, None),
    };
    let port = match port.map(str::parse) {
        None => default,
        Some(Ok(port)) if port > 0 => port,
        Some(_) => return Err("a port is not a number from 1 to 65535"),
    };
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let is_valid = match bare {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(is_host_byte),
    };
    if is_valid { Ok(format!("{host}:{port}")) } else { Err("a host name is empty or invalid") }
}

const fn is_host_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_')
}

/// Creates a [`ConfigError::Invalid`].
#[must_use]
pub fn invalid(what: &'static str, reason: impl Into<String>) -> ConfigError {
    ConfigError::Invalid { what, reason: reason.into() }
}

/// Parses `true` or `false`.
///
/// # Errors
/// [`ConfigError::Invalid`] for any other value.
pub fn flag(what: &'static str, value: &str) -> Result<bool, ConfigError> {
    value.parse().map_err(|_| invalid(what, "it must be true or false"))
}

/// Returns the choice that `value` names.
///
/// # Errors
/// [`ConfigError::Invalid`], which lists the names, for any other value.
pub fn choice<T: Copy>(what: &'static str, value: &str, choices: &[(&str, T)]) -> Result<T, ConfigError> {
    if let Some((_, chosen)) = choices.iter().find(|(name, _)| *name == value) {
        return Ok(*chosen);
    }
    let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
    Err(invalid(what, format!("it must be one of {}", names.join(", "))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_names_or_addresses_with_a_port() {
        assert_eq!(hosts("a,b.c:1,[::1]:2,[::1]", 7).unwrap(), ["a:7", "b.c:1", "[::1]:2", "[::1]:7"]);
        for bad in ["", "a,,b", "a, b", "a:0", "a:", "a:99999", "[::1", "::1", "a/b"] {
            assert!(hosts(bad, 7).is_err(), "{bad}");
        }
    }

    #[test]
    fn host_list_expands_to_one_url_per_host() {
        assert_eq!(
            url_per_host("s://u:p,q@a:1,[::1]/v,w?k=,"),
            ["s://u:p,q@a:1/v,w?k=,", "s://u:p,q@[::1]/v,w?k=,"]
        );
        assert_eq!(url_per_host("s:a,b"), ["s:a,b"]);
    }

    #[test]
    fn url_is_split_at_the_first_separators() {
        let split = |url| split_url(url, "s", "ss");
        assert_eq!(split("ss://u@a,b/p?k=s://c?d"), Some((true, "u@a,b/p", "k=s://c?d")));
        assert_eq!(split("s://"), Some((false, "", "")));
        assert_eq!([split("sss://a"), split("s:a")], [None; 2]);
        assert_eq!(Vec::from_iter(query_pairs("a=b=%20&&c&")), [("a", "b=%20"), ("c", "")]);
    }

    #[test]
    fn invalid_escapes_are_rejected() {
        assert_eq!(decoded("a%2Fb%25").as_deref(), Ok("a/b%"));
        for bad in ["%", "%2", "%zz", "%ff", "%00"] {
            assert!(decoded(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn bounds_are_inclusive() {
        let time = |millis| between(Duration::from_millis(millis), "t", 10, 20);
        assert_eq!(time(10), Ok(Duration::from_millis(10)));
        assert_eq!(time(20), Ok(Duration::from_millis(20)));
        assert_eq!(time(0), Err(ConfigError::Zero { what: "t" }));
        assert!(time(9).is_err() && time(21).is_err());
    }
}
