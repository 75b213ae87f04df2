//! Which tests a run includes.
//!
//! A test's id is `PACKAGE/BINARY::NAME`, without `aftercommit-` in the package, such as
//! `kafka/conformance::settle::…` or `core/lib::retry::tests::…`.

use xtask::{Error, Result};

const FULL_TIER: &str = include_str!("../../../full-tier.txt");

/// The arguments `[--full] [--list] [FILTER...]`.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    pub(crate) full: bool,
    /// Print the ids instead of running the tests.
    pub(crate) list: bool,
    pub(crate) filters: Vec<String>,
}

impl Selection {
    pub(super) fn parse(args: &[String]) -> Result<Self> {
        let mut selection = Self::default();
        for arg in args {
            match arg.as_str() {
                "--full" => selection.full = true,
                "--list" => selection.list = true,
                option if option.starts_with('-') => {
                    return Err(Error::new(format!(
                        "unknown option {option}; usage: cargo xtask test [--full] [--list] [FILTER...]"
                    )));
                }
                _ => selection.filters.push(arg.clone()),
            }
        }
        Ok(selection)
    }

    pub(super) fn includes(&self, id: &str) -> bool {
        self.passes_filters(id) && self.is_in_tier(id)
    }

    pub(super) fn passes_filters(&self, id: &str) -> bool {
        self.filters.is_empty() || self.filters.iter().any(|filter| matches(filter, id))
    }

    fn is_in_tier(&self, id: &str) -> bool {
        self.full || is_quick(FULL_TIER, id)
    }

    /// Refuses a filter that selects nothing, so that a misspelt one cannot pass.
    pub(super) fn check(&self, ids: &[String]) -> Result<()> {
        for filter in &self.filters {
            let found: Vec<_> = ids.iter().filter(|id| matches(filter, id)).collect();
            if found.is_empty() {
                return Err(Error::new(format!(
                    "no test matches {filter}: see `cargo xtask test --full --list`"
                )));
            }
            if !found.iter().any(|id| self.is_in_tier(id)) {
                return Err(Error::new(format!("only tests of the full tier match {filter}: add --full")));
            }
        }
        Ok(())
    }
}

/// Refuses a pattern that matches nothing, so that a renamed test cannot change its tier unnoticed.
pub(super) fn check_patterns(ids: &[String]) -> Result<()> {
    match rules(FULL_TIER).find(|(pattern, _)| !ids.iter().any(|id| matches(pattern, id))) {
        Some((stale, _)) => Err(Error::new(format!(
            "xtask/full-tier.txt: no test matches {stale}: correct or remove the line"
        ))),
        None => Ok(()),
    }
}

/// Each pattern, and whether it keeps its tests in the quick tier.
fn rules(text: &str) -> impl DoubleEndedIterator<Item = (&str, bool)> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| line.strip_prefix('!').map_or((line, false), |pattern| (pattern, true)))
}

fn is_quick(text: &str, id: &str) -> bool {
    rules(text).rfind(|(pattern, _)| matches(pattern, id)).is_none_or(|(_, quick)| quick)
}

/// Whether `id` contains `pattern`, in which `*` stands for any text.
pub(crate) fn matches(pattern: &str, id: &str) -> bool {
    pattern.split('*').try_fold(id, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUICK: &str = "kafka/conformance::settle::a_new_test";
    const FULL: &str = "integration-tests/scenarios::soak_kafka::a_new_test";

    fn parse(line: &str) -> Result<Selection> {
        Selection::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn the_full_tier_adds_to_the_quick_one_and_filters_narrow_both() {
        for (line, expected) in [
            ("", [true, false]),
            ("--full", [true, true]),
            ("kafka", [true, false]),
            ("soak --full", [false, true]),
            ("--full soak settle", [true, true]),
            ("--full kafka*settle", [true, false]),
            ("--full settle*kafka", [false, false]),
        ] {
            assert_eq!([QUICK, FULL].map(|id| parse(line).unwrap().includes(id)), expected, "{line}");
        }
    }

    #[test]
    fn the_last_matching_line_decides() {
        let text = "# comment\r\n\r\na::\r\n!a::b\r\n::slow \r\n";
        assert_eq!(
            ["x::y", "a::c", "a::b", "a::b::slow"].map(|id| is_quick(text, id)),
            [true, false, true, false]
        );
    }

    #[test]
    fn arguments_that_select_nothing_are_refused() {
        let check = |line| parse(line)?.check(&[QUICK.to_owned(), FULL.to_owned()]);
        check("--full soak").unwrap();
        for (line, expected) in [
            ("soak", "add --full"),
            ("settle setle", "no test matches setle"),
            ("--ful", "unknown option --ful"),
        ] {
            let text = check(line).unwrap_err().to_string();
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn a_pattern_without_a_test_is_refused() {
        let mut ids: Vec<_> = rules(FULL_TIER).map(|(pattern, _)| pattern.to_owned()).collect();
        check_patterns(&ids).unwrap();
        let removed = ids.pop().unwrap();
        assert!(check_patterns(&ids).unwrap_err().to_string().contains(&removed));
    }
}
