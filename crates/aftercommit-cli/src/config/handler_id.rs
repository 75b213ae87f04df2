//! Identifies what a file's tables do, so that a start can recognise the same file under another consumer name.

use sha2::{Digest as _, Sha256};

use super::table::Entry;

/// The database stores the result, so it leaves out every part of an endpoint that can hold a secret.
pub(super) fn handler_id(tables: &[Entry<'_>]) -> Option<String> {
    let mut parts = Vec::new();
    for table in tables {
        parts.push(table.name);
        for key in table.entries().ok()? {
            match key.name {
                "sql" => parts.extend(key.items().iter().filter_map(statement)),
                "post" => parts.extend(key.text().ok().and_then(last_path_segment)),
                _ => {}
            }
        }
    }
    (!parts.is_empty()).then(|| hex::encode(Sha256::digest(parts.join("\0"))))
}

fn statement<'a>(item: &Entry<'a>) -> Option<&'a str> {
    if !item.is_table() {
        return item.text().ok();
    }
    item.entries().ok()?.iter().find(|key| key.name == "sql")?.text().ok()
}

fn last_path_segment(url: &str) -> Option<&str> {
    let without_query = url.split('?').next()?;
    without_query.rsplit(['/', '@']).next()
}
