//! The keys of a mirror, which are at the top of the file or in an item of `topics` or `source`.

use std::collections::BTreeMap;

use aftercommit_diagnostics::command::CommandError;
use aftercommit_mirror::{Mirror, parse_type};

use super::environment::expand_name;
use super::table::{Entry, flag};

pub(super) const MIRROR_KEYS: [&str; 9] = [
    "mirror",
    "exclude",
    "rename",
    "types",
    "placeholder",
    "merge",
    "exclude_tables",
    "allow_keyless",
    "connector_keeps_null",
];

pub(super) type Keys<'a> = super::table::Keys<'a, { MIRROR_KEYS.len() }>;

pub(super) fn mirror(keys: &Keys<'_>) -> Result<Option<Mirror>, CommandError> {
    let [Some(table), exclude, rename, types, placeholder, merge, exclude_tables, allow_keyless, keeps_null] =
        keys
    else {
        let stray = keys.iter().flatten().next();
        return stray.map_or(Ok(None), |it| {
            Err(it.at.error("it belongs beside `mirror = \"TABLE\"`; move or remove it"))
        });
    };
    let mut mirror = Mirror::new(table.parse(|text| not_empty(&expand_name(text)?))?);
    mirror.exclude = names(exclude.as_ref())?;
    mirror.exclude_tables = names(exclude_tables.as_ref())?;
    mirror.rename = by_field(rename.as_ref(), &mirror.exclude, not_empty)?;
    mirror.types = by_field(types.as_ref(), &mirror.exclude, parse_type)?;
    if let Some(entry) = placeholder {
        mirror.placeholder = entry.parse(not_empty)?;
    }
    mirror.merges = flag(merge.clone(), false)?;
    mirror.allows_keyless = flag(allow_keyless.clone(), false)?;
    mirror.connector_keeps_null = flag(keeps_null.clone(), false)?;
    Ok(Some(mirror))
}

fn names(list: Option<&Entry<'_>>) -> Result<Vec<String>, CommandError> {
    list.into_iter().flat_map(Entry::items).map(|it| it.parse(not_empty)).collect()
}

fn by_field<T>(
    table: Option<&Entry<'_>>,
    excluded: &[String],
    parse: fn(&str) -> Result<T, String>,
) -> Result<BTreeMap<String, T>, CommandError> {
    let entries = table.map(Entry::entries).transpose()?.unwrap_or_default();
    if let Some(entry) = entries.iter().find(|entry| excluded.iter().any(|name| name == entry.name)) {
        return Err(entry.at.error("the field is also in `exclude`; remove it from one"));
    }
    entries.iter().map(|entry| Ok((entry.name.to_owned(), entry.parse(parse)?))).collect()
}

fn not_empty(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        Err("expected a string that is not empty".to_owned())
    } else {
        Ok(text.to_owned())
    }
}

/// Refuses the keys that only statements use, in a file whose sources are all mirrored.
pub(super) fn refuse_unused(keys: &[Option<Entry<'_>>]) -> Result<(), CommandError> {
    let is_default =
        |entry: &Entry<'_>| entry.name == "id" && matches!(entry.text(), Ok("position" | "native"));
    let unused: Vec<_> = keys.iter().flatten().filter(|entry| !is_default(entry)).collect();
    let Some(first) = unused.first() else { return Ok(()) };
    let names: Vec<_> = unused.iter().map(|entry| format!("`{}`", entry.name)).collect();
    let names = names.join(", ");
    Err(first.at.error(format!("a mirror does not use it, and every source is mirrored; remove {names}")))
}

#[cfg(test)]
mod tests {
    use aftercommit::KeyOrder;

    use crate::config::Config;

    fn parse(text: &str) -> Result<Config, String> {
        Config::parse("c.toml", format!("consumer = 'c'\n{text}").as_bytes(), None)
            .map_err(|it| it.to_string())
    }

    #[test]
    fn only_mirrored_sources_get_the_mirrors_defaults() {
        let mirrored = "{ name = 'a', mirror = 't', exclude = 'x', rename.y = 'z' }";
        let config =
            parse(&format!("source = [{mirrored}, 'b']\nfailures = 'database'\non.e.sql = []")).unwrap();
        assert_eq!(
            ["x", "y", "w"].map(|it| config.mirrors["a"].column_name(it)),
            [None, Some("z"), Some("w")]
        );
        let sources = config
            .subscriptions
            .iter()
            .map(|it| (it.order(), it.allowed_settings.contains("compaction"), it.prefetch));
        assert_eq!(
            Vec::from_iter(sources),
            [(KeyOrder::WithKeyless, true, Some(6000)), (KeyOrder::ByKey, false, Some(100))]
        );
        assert!(
            !parse("source = 'a'\nmirror = 't'\nid = 'position'").unwrap().first().has_failures_at_broker()
        );
    }

    #[test]
    fn keys_that_a_mirror_would_ignore_or_contradict_are_refused() {
        for (line, expected) in [
            ("key = '/id'", "key: a mirror does not use it"),
            ("id = '/source/lsn'", "id: a mirror does not use it"),
            ("on.t.sql = []", "on: a mirror does not use it"),
            ("failures = 'broker'", "needs failures in the database"),
            ("blocking_keys = false", "always wait"),
            ("rename.a = ''", "not empty"),
            ("exclude_tables = ['']", "not empty"),
            ("rename.a = 'b'\nexclude = ['a']", "also in `exclude`"),
            ("types.a = 'days'", "types.a: "),
        ] {
            let error = parse(&format!("source = 'a'\nmirror = 't'\n{line}")).unwrap_err();
            assert!(error.starts_with("c.toml:4: ") && error.contains(expected), "{error}");
        }
        for (text, expected) in [
            ("source = ['a', 'b']\nmirror = 't'", "each source needs its own table"),
            (
                "source = [{ name = 'a', mirror = 't' }, { name = 'b', mirror = 't' }]",
                "another source is mirrored",
            ),
            ("source = [{ name = 'a', mirror = 't' }]\nexclude = 'x'", "belongs beside `mirror"),
            ("source = [{ name = 'a', mirror = 't' }, 'b']\nfailures = 'database'", "missing key `on`"),
        ] {
            assert!(parse(text).unwrap_err().contains(expected), "{text}");
        }
    }
}
