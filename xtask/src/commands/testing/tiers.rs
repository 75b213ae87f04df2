//! Which tests a run includes.
//!
//! A test's id is `PACKAGE/BINARY::NAME`, without `aftercommit-` in the package, such as
//! `kafka/conformance::settle::…` or `core/lib::retry::tests::…`.

use test_servers::{Error, Result};

use super::patterns::{lines, matches, passes};
use super::shards::{Shard, Shards};
use crate::commands::cargo::Compiler;

const FULL_TIER: &str = include_str!("../../../full-tier.txt");
const ON_REQUEST: &str = include_str!("../../../on-request.txt");
const USAGE: &str =
    "usage: cargo xtask test [--full | --all-pairs | --shard NAME] [--clippy] [--list] [FILTER...]";

/// The arguments `[--full | --all-pairs | --shard NAME] [--clippy] [--list] [FILTER...]`.
#[derive(Debug)]
pub(crate) struct Selection {
    /// Whether it may include tests outside the quick tier.
    pub(crate) full: bool,
    /// Whether it includes the tests that no tier runs.
    all_pairs: bool,
    /// Print the ids instead of running the tests.
    pub(crate) list: bool,
    pub(crate) compiler: Compiler,
    filters: Vec<String>,
    pub(super) shard: Option<&'static Shard>,
}

impl Selection {
    pub(crate) fn parse(args: &[String]) -> Result<Self> {
        let mut selection = Self {
            full: false,
            all_pairs: false,
            list: false,
            compiler: Compiler::Rustc,
            filters: Vec::new(),
            shard: None,
        };
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            match arg.as_str() {
                "--full" => selection.full = true,
                "--all-pairs" => (selection.full, selection.all_pairs) = (true, true),
                "--clippy" => selection.compiler = Compiler::Clippy,
                "--list" => selection.list = true,
                "--shard" if selection.shard.is_none() => {
                    let name = args
                        .next()
                        .ok_or_else(|| Error::new("--shard needs a name: `cargo xtask shards` lists them"))?;
                    selection.shard = Some(Shards::listed().named(name)?);
                    selection.full = true;
                }
                option if option.starts_with('-') => {
                    return Err(Error::new(format!("unknown option {option}, or a second shard; {USAGE}")));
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
        passes(&self.filters, id)
    }

    fn is_in_tier(&self, id: &str) -> bool {
        if !self.all_pairs && is_on_request(id) {
            return false;
        }
        match self.shard {
            Some(shard) => {
                is_listed(FULL_TIER, id)
                    && Shards::listed().assign(id).is_some_and(|(of, _)| of == shard.name)
            }
            None => self.full || !is_listed(FULL_TIER, id),
        }
    }

    /// Refuses a filter that selects nothing, so that a misspelt one cannot pass.
    pub(super) fn check(&self, ids: &[String]) -> Result<()> {
        for filter in &self.filters {
            let found: Vec<_> = ids.iter().filter(|id| matches(filter, id)).collect();
            if found.is_empty() {
                return Err(Error::new(format!(
                    "no test matches {filter}: see `cargo xtask test --all-pairs --list`"
                )));
            }
            if !found.iter().any(|id| self.is_in_tier(id)) {
                return Err(Error::new(match self.shard {
                    _ if !self.all_pairs && found.iter().all(|id| is_on_request(id)) => {
                        format!("no tier runs the tests that match {filter}: use --all-pairs")
                    }
                    Some(shard) => {
                        format!("no test of the shard {} matches {filter}: use --full instead", shard.name)
                    }
                    None => format!("only tests of the full tier match {filter}: add --full"),
                }));
            }
        }
        Ok(())
    }
}

/// Refuses a pattern that matches nothing, so that a renamed test cannot change its tier unnoticed.
pub(super) fn check_patterns(ids: &[String]) -> Result<()> {
    for (file, text) in [("full-tier.txt", FULL_TIER), ("on-request.txt", ON_REQUEST)] {
        if let Some((stale, _)) = rules(text).find(|(pattern, _)| !ids.iter().any(|id| matches(pattern, id)))
        {
            return Err(Error::new(format!(
                "xtask/{file}: no test matches {stale}: correct or remove the line"
            )));
        }
    }
    Ok(())
}

/// Checks that the quick tier and the shards together are the full tier.
pub(super) fn check_shards(ids: &[String]) -> Result<()> {
    Shards::listed()
        .check(ids.iter().map(String::as_str).filter(|id| !is_on_request(id) && is_listed(FULL_TIER, id)))
}

/// Each pattern, and whether it is an exception.
fn rules(text: &str) -> impl DoubleEndedIterator<Item = (&str, bool)> {
    lines(text).map(|line| line.strip_prefix('!').map_or((line, false), |pattern| (pattern, true)))
}

/// Whether only `--all-pairs` runs the test.
pub(crate) fn is_on_request(id: &str) -> bool {
    is_listed(ON_REQUEST, id)
}

fn is_listed(text: &str, id: &str) -> bool {
    rules(text).rfind(|(pattern, _)| matches(pattern, id)).is_some_and(|(_, is_exception)| !is_exception)
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUICK: &str = "kafka/conformance::settle::a_new_test";
    const FULL: &str = "end-to-end/scenarios::soak_kafka::a_new_test";

    fn parse(line: &str) -> Result<Selection> {
        Selection::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn full_tier_includes_the_quick_one_and_filters_narrow_both() {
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
    fn exactly_one_shard_has_a_full_tier_test_and_none_a_quick_one() {
        let shards_with = |id| {
            let includes = |name: &&str| parse(&format!("--shard {name}")).unwrap().includes(id);
            Shards::listed().names().into_iter().filter(includes).count()
        };
        assert_eq!([QUICK, FULL].map(shards_with), [0, 1]);
    }

    #[test]
    fn further_pairs_run_their_whole_suites_only_on_request() {
        let ids = ["kafka::postgres", "memory::mysql", "kafka::mysql"]
            .map(|pair| format!("end-to-end/suites::on_{pair}::inbox::once::a_new_test"));
        for (line, expected) in [
            ("--full", [true, true, false]),
            ("--shard kafka", [true, false, false]),
            ("--all-pairs", [true, true, true]),
        ] {
            assert_eq!(ids.each_ref().map(|id| parse(line).unwrap().includes(id)), expected, "{line}");
        }
        let error = parse("--full kafka::mysql").unwrap().check(&ids).unwrap_err().to_string();
        assert!(error.ends_with("use --all-pairs"), "{error}");
    }

    #[test]
    fn last_matching_line_decides() {
        let text = "# comment\r\n\r\na::\r\n!a::b\r\n::slow \r\n";
        assert_eq!(
            ["x::y", "a::c", "a::b", "a::b::slow"].map(|id| !is_listed(text, id)),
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
            ("--shard", "--shard needs a name"),
            ("--shard sokas", "unknown shard sokas"),
            ("--shard packages --shard packages", "a second shard"),
            ("--shard packages soak", "no test of the shard packages matches soak"),
        ] {
            let text = check(line).unwrap_err().to_string();
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn pattern_without_a_test_is_refused() {
        let mut ids: Vec<_> =
            rules(ON_REQUEST).chain(rules(FULL_TIER)).map(|(pattern, _)| pattern.to_owned()).collect();
        check_patterns(&ids).unwrap();
        let removed = ids.pop().unwrap();
        assert!(check_patterns(&ids).unwrap_err().to_string().contains(&removed));
    }
}
