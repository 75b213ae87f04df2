//! Reads TOML values and remembers where each one is, for errors.

use std::fmt::Display;
use std::ops::RangeInclusive;

use aftercommit_diagnostics::command::CommandError;
use aftercommit_statements::{Location, invisible};
use toml::de::{DeTable, DeValue};

use super::posting::Template;

/// The file's name and text.
#[derive(Clone, Copy)]
pub(super) struct File<'a> {
    pub(super) name: &'a str,
    pub(super) text: &'a str,
    /// The result of [`line_ends`].
    pub(super) line_ends: &'a [usize],
}

/// The offset of each newline. Counting them for every key would take quadratic time.
pub(super) fn line_ends(text: &str) -> Vec<usize> {
    text.match_indices('\n').map(|(offset, _)| offset).collect()
}

impl<'a> File<'a> {
    /// The parser's own message would quote the line, which may contain a password.
    pub(super) fn parse(self) -> Result<DeValue<'a>, CommandError> {
        let table = DeTable::parse(self.text).map_err(|error| {
            let mut at = self.at(error.span().map_or(0, |span| span.start), String::new());
            let line = self.text.lines().nth(at.line - 1).unwrap_or_default();
            let key = line.split_once('=').map(|(key, _)| key.trim()).filter(|key| is_bare(key));
            key.unwrap_or_default().clone_into(&mut at.key);
            let cause = line.chars().find_map(invisible::describe).map(|cause| format!("; {cause}"));
            at.error(format!("invalid TOML: {}{}", error.message(), cause.unwrap_or_default()))
        })?;
        Ok(DeValue::Table(table.into_inner()))
    }

    pub(super) fn root(self, value: &'a DeValue<'a>) -> Entry<'a> {
        Entry { file: self, name: "", value, start: 0, at: self.at(0, String::new()) }
    }

    fn at(self, offset: usize, key: String) -> Location {
        let line = self.line_ends.partition_point(|end| *end < offset) + 1;
        Location { file: self.name.to_owned(), line, key }
    }
}

fn is_bare(key: &str) -> bool {
    !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
}

/// A value and its key.
#[derive(Clone)]
pub(super) struct Entry<'a> {
    file: File<'a>,
    /// The last part of the key.
    pub(super) name: &'a str,
    value: &'a DeValue<'a>,
    /// The value's offset in the file.
    start: usize,
    pub(super) at: Location,
}

/// A table's entries, in the order of the names that were asked for.
pub(super) type Keys<'a, const N: usize> = [Option<Entry<'a>>; N];

impl<'a> Entry<'a> {
    fn expected(&self, what: &str) -> CommandError {
        self.at.error(format!("expected {what}, found {}", self.value.type_str()))
    }

    pub(super) fn is_table(&self) -> bool {
        self.value.is_table()
    }

    pub(super) fn is_integer(&self) -> bool {
        self.value.is_integer()
    }

    /// The entries of a table, in the order of the file.
    pub(super) fn entries(&self) -> Result<Vec<Self>, CommandError> {
        let table = self.value.as_table().ok_or_else(|| self.expected("a table"))?;
        let entries = table.iter().map(|(key, value)| {
            let name: &str = key.get_ref();
            let part = if is_bare(name) { name.to_owned() } else { format!("{name:?}") };
            let path = if self.at.key.is_empty() { part } else { format!("{}.{part}", self.at.key) };
            let at = self.file.at(key.span().start, path);
            Self { file: self.file, name, value: value.get_ref(), start: value.span().start, at }
        });
        Ok(entries.collect())
    }

    /// The entries with these names. Any other key is an error.
    pub(super) fn keys<const N: usize>(&self, names: [&str; N]) -> Result<Keys<'a, N>, CommandError> {
        self.keys_with(names, []).map(|(entries, [])| entries)
    }

    /// Like [`keys`](Self::keys), for a table that also has a group of keys in common with others.
    pub(super) fn keys_with<const N: usize, const M: usize>(
        &self,
        own: [&str; N],
        shared: [&str; M],
    ) -> Result<(Keys<'a, N>, Keys<'a, M>), CommandError> {
        let (entries, names) = (self.entries()?, [&own[..], &shared[..]].concat());
        if let Some(unknown) = entries.iter().find(|entry| !names.contains(&entry.name)) {
            return Err(unknown.at.error(format!("unknown key; expected one of {}", names.join(", "))));
        }
        let find = |name: &str| entries.iter().find(|entry| entry.name == name).cloned();
        Ok((own.map(find), shared.map(find)))
    }

    pub(super) fn missing(&self, key: &str, example: &str) -> CommandError {
        self.at.error(format!("missing key `{key}`; add, for example, {key} = {example}"))
    }

    /// The items of an array. Any other value counts as an array of one.
    pub(super) fn items(&self) -> Vec<Self> {
        let Some(array) = self.value.as_array() else { return vec![self.clone()] };
        let items = array.iter().map(|item| {
            let at = self.file.at(item.span().start, self.at.key.clone());
            Self { value: item.get_ref(), start: item.span().start, at, ..self.clone() }
        });
        items.collect()
    }

    pub(super) fn text(&self) -> Result<&'a str, CommandError> {
        self.value.as_str().ok_or_else(|| self.expected("a string in quotes"))
    }

    /// A string that may name variables and contain secrets.
    pub(super) fn template(&self) -> Result<Template, CommandError> {
        Ok((self.text()?.to_owned().into(), self.at.clone()))
    }

    /// Where a string's content starts: TOML drops a newline that follows the opening quotes.
    pub(super) fn start_of_text(&self) -> Location {
        let written = self.file.text.get(self.start..).unwrap_or_default();
        let skips_line = written.starts_with("\"\"\"\n") || written.starts_with("'''\n");
        Location { line: self.at.line + usize::from(skips_line), ..self.at.clone() }
    }

    pub(super) fn parse<T, E: Display>(
        &self,
        parse: impl FnOnce(&'a str) -> Result<T, E>,
    ) -> Result<T, CommandError> {
        parse(self.text()?).map_err(|error| self.at.error(error))
    }

    pub(super) fn boolean(&self) -> Result<bool, CommandError> {
        self.value.as_bool().ok_or_else(|| self.expected("true or false"))
    }

    pub(super) fn integer(&self, range: RangeInclusive<i32>) -> Result<i32, CommandError> {
        let integer = self.value.as_integer().ok_or_else(|| self.expected("a whole number"))?;
        let number =
            i32::from_str_radix(integer.as_str(), integer.radix()).ok().filter(|it| range.contains(it));
        number.ok_or_else(|| self.at.error(format!("expected {} to {}", range.start(), range.end())))
    }

    pub(super) fn count(&self, max: i32) -> Result<usize, CommandError> {
        self.integer(1..=max).map(|count| count.unsigned_abs() as usize)
    }
}

pub(super) fn flag(entry: Option<Entry<'_>>, default: bool) -> Result<bool, CommandError> {
    entry.map_or(Ok(default), |entry| entry.boolean())
}
