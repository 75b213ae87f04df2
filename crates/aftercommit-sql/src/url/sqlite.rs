use std::path::PathBuf;

use aftercommit_core::ConfigError;
use aftercommit_core::driver::settings::query_pairs;
use sqlx_core::percent_encoding::percent_decode_str;

/// Returns the path in an `sqlite:path/to/file.db` or `sqlite:///absolute/path/file.db` URL.
///
/// Write `%` and `?` in the path as `%25` and `%3f`. There are no query keys: the store chooses how the file is opened.
///
/// # Errors
/// [`ConfigError`] for another scheme, an empty path, any query key (which it names) or an in-memory database.
pub fn sqlite_file(url: &str) -> Result<PathBuf, ConfigError> {
    let rest = url.strip_prefix("sqlite:").ok_or_else(|| invalid("it must start with sqlite:"))?;
    let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
    if let Some((key, _)) = query_pairs(query).next() {
        return Err(invalid(format!(
            "unknown query key {key:?}; none are supported, and a ? in the path is written %3f"
        )));
    }
    let path = match path.strip_prefix("//") {
        // Text between the second and third slash would be a host.
        Some(absolute) if absolute.starts_with('/') => absolute,
        Some(_) => return Err(invalid("write sqlite:path or sqlite:///absolute/path")),
        None => path,
    };
    let path = percent_decode_str(path).decode_utf8();
    let path = path.map_err(|_| invalid("a percent-encoded part is not UTF-8"))?;
    if path.is_empty() {
        return Err(invalid("it names no file; write sqlite:path or sqlite:///absolute/path"));
    }
    // SQLite treats a `file:` path as a URI, which can also name an in-memory database.
    if path == ":memory:" || path.starts_with("file:") {
        return Err(invalid(
            "a database in memory is not durable; write sqlite:path with the path of a file",
        ));
    }
    Ok(PathBuf::from(path.into_owned()))
}

fn invalid(reason: impl Into<String>) -> ConfigError {
    ConfigError::Invalid { what: "the SQLite URL", reason: reason.into() }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn url_path_is_decoded_to_a_file_path() {
        for (url, path) in [
            ("sqlite:inventory.db", "inventory.db"),
            ("sqlite:a/b c.db", "a/b c.db"),
            ("sqlite:/a/b.db", "/a/b.db"),
            ("sqlite:///a/b.db", "/a/b.db"),
            ("sqlite:a%3fb%25.db", "a?b%.db"),
            ("sqlite:a.db?", "a.db"),
        ] {
            assert_eq!(sqlite_file(url).unwrap(), Path::new(path), "{url}");
        }
    }

    #[test]
    fn urls_without_a_file_are_rejected() {
        for (url, expected) in [
            ("sqlite:x.db?mode=ro", "\"mode\""),
            ("sqlite:x.db?a&b=secret", "\"a\""),
            ("sqlite:?mode=memory", "\"mode\""),
            ("sqlite::memory:", "in memory"),
            ("sqlite:%3amemory%3a", "in memory"),
            ("sqlite:file::memory:", "in memory"),
            ("sqlite:", "names no file"),
            ("sqlite://x.db", "sqlite:///absolute/path"),
            ("sqlite:%ff", "UTF-8"),
            ("postgres://h/d", "sqlite:"),
        ] {
            let text = sqlite_file(url).unwrap_err().to_string();
            assert!(text.contains(expected) && !text.contains("secret"), "{url}: {text}");
        }
    }
}
