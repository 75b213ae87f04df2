//! The patterns that select tests by id, on the command line and in xtask's lists.

/// Whether `id` contains `pattern`, in which `*` stands for any text.
pub(crate) fn matches(pattern: &str, id: &str) -> bool {
    pattern.split('*').try_fold(id, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

/// Whether there is no filter, or one that matches.
pub(crate) fn passes(filters: &[String], id: &str) -> bool {
    filters.is_empty() || filters.iter().any(|filter| matches(filter, id))
}

/// The lines of a list, without comments and blank lines.
pub(super) fn lines(text: &str) -> impl DoubleEndedIterator<Item = &str> {
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
}
