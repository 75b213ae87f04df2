//! What the URLs of PostgreSQL and MySQL have in common.

use std::ffi::OsString;

/// A relay with one lane needs this many connections.
pub(crate) const MIN_POOL_SIZE: u32 = 5;

/// Fails if a part of the password may have been parsed as something else.
pub(super) fn check_password_encoding(url: &sqlx_core::Url) -> Result<(), &'static str> {
    // The rest of a password with an unencoded `/` or `?`.
    let after_host =
        [url.path(), url.query().unwrap_or_default(), url.fragment().unwrap_or_default()].concat();
    if url.username().is_empty() && url.password().is_none() && after_host.contains('@') {
        return Err("it has an @ after the host");
    }
    if url.fragment().is_some() {
        return Err("it contains a #");
    }
    Ok(())
}

/// Whether the driver will trust no certificate authority but the one in this file.
///
/// sqlx adds a URL's authority to the system's. Without a check of the host name, it would therefore accept any public certificate.
/// `SSL_CERT_FILE` replaces the system's authorities, unless `SSL_CERT_DIR` adds others.
pub(super) fn trusts_only(authority: &str) -> bool {
    // An application that enables TLS in sqlx itself may have built-in authorities.
    let reads_environment = cfg!(any(feature = "sqlx-mysql", feature = "sqlx-postgres-tls"));
    reads_environment && is_only_authority(authority, |name| std::env::var_os(name))
}

fn is_only_authority(authority: &str, variable: impl Fn(&str) -> Option<OsString>) -> bool {
    let is_the_file = variable("SSL_CERT_FILE").is_some_and(|file| file == authority);
    let has_directory = variable("SSL_CERT_DIR").is_some_and(|directory| !directory.is_empty());
    is_the_file && !has_directory
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authority_is_the_only_one_if_it_replaces_the_systems() {
        for (file, directory, expected) in [
            (Some("/ca.pem"), None, true),
            (Some("/ca.pem"), Some(""), true),
            (Some("/ca.pem"), Some("/etc/ssl/certs"), false),
            (Some("/etc/ssl/cert.pem"), None, false),
            (None, None, false),
        ] {
            let variable = |name: &str| {
                let value = if name == "SSL_CERT_FILE" { file } else { directory };
                value.map(OsString::from)
            };
            assert_eq!(is_only_authority("/ca.pem", variable), expected, "{file:?} {directory:?}");
        }
    }
}
