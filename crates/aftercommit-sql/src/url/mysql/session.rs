//! The URL keys that set a session's time zone and collation.

use std::sync::Once;

use sqlx::mysql::MySqlConnectOptions;

/// The values of the keys, as the URL has them.
#[derive(Default)]
pub(super) struct Session {
    pub(super) charset: Option<String>,
    pub(super) collation: Option<String>,
    pub(super) time_zone: Option<String>,
}

impl Session {
    pub(super) fn apply(self, mut server: MySqlConnectOptions) -> MySqlConnectOptions {
        if let Some(zone) = &self.time_zone {
            server = server.timezone(time_zone(zone));
        }
        // sqlx sends UTF-8 under any character set, so under another one the server would store `é` as `Ã©`.
        let charset = self.charset.map(|name| name.to_ascii_lowercase()).filter(|name| name != "utf8mb4");
        let Some(charset) = charset else {
            return self.collation.iter().fold(server, |server, name| server.collation(name));
        };
        if !charset.starts_with("utf8") {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| {
                tracing::warn!(
                    "the MySQL URL: charset is ignored, because text is sent as utf8mb4 and the server converts it for each \
                     column; remove the key"
                );
            });
        }
        server
            .collation(&utf8mb4_collation(&self.collation.map_or(charset, |name| name.to_ascii_lowercase())))
    }
}

/// The value for `time_zone`, or `None` to keep the server's.
fn time_zone(value: &str) -> Option<String> {
    match value.to_ascii_lowercase().as_str() {
        "server" => None,
        // A server knows no name until its time zone tables are loaded.
        "utc" | "z" => Some("+00:00".to_owned()),
        // A query reads the plus of `+08:00` or `Etc/GMT+8` as a space.
        _ => Some(value.replace(' ', "+")),
    }
}

/// The collation of utf8mb4 that is closest to this collation, or to this character set's default.
fn utf8mb4_collation(name: &str) -> String {
    match name.split_once('_') {
        Some(("utf8" | "utf8mb3" | "utf8mb4", rules)) => format!("utf8mb4_{rules}"),
        _ if name == "binary" || name.ends_with("_bin") || name.ends_with("_cs") => "utf8mb4_bin".to_owned(),
        _ => "utf8mb4_general_ci".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::time_zone;
    use crate::url::mysql_server;

    #[test]
    fn each_spelling_selects_its_time_zone() {
        for (value, zone) in [
            ("server", None),
            ("UTC", Some("+00:00")),
            (" 08:00", Some("+08:00")),
            ("-03:30", Some("-03:30")),
            ("Europe/Berlin", Some("Europe/Berlin")),
        ] {
            assert_eq!(time_zone(value).as_deref(), zone, "{value}");
        }
    }

    #[test]
    fn text_is_utf8mb4_with_the_closest_collation() {
        for (query, collation) in [
            ("charset=UTF8MB4", None),
            ("collation=utf8mb4_0900_as_cs", Some("utf8mb4_0900_as_cs")),
            ("charset=utf8", Some("utf8mb4_general_ci")),
            ("collation=utf8_unicode_ci&charset=utf8", Some("utf8mb4_unicode_ci")),
            ("charset=latin1&collation=latin1_general_cs", Some("utf8mb4_bin")),
            ("charset=binary", Some("utf8mb4_bin")),
        ] {
            let server = mysql_server(&format!("mysql://app@db/shop?{query}")).unwrap();
            assert_eq!((server.get_charset(), server.get_collation()), ("utf8mb4", collation), "{query}");
        }
    }
}
