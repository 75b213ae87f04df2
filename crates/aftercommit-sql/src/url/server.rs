//! What the URLs of PostgreSQL and MySQL have in common.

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
