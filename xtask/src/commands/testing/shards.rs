//! Divides the tests that only the full tier runs into the shards of `xtask/shards.txt`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use test_servers::{Error, Result};

use super::patterns::{lines, matches};

const LIST: &str = include_str!("../../../shards.txt");

#[derive(Debug)]
pub(crate) struct Shards(Vec<Shard>);

#[derive(Debug)]
pub(crate) struct Shard {
    pub(crate) name: &'static str,
    /// The shared servers that its tests use. Idle ones would take CPU time from them.
    pub(crate) servers: Vec<String>,
    patterns: Vec<&'static str>,
}

impl Shards {
    pub(crate) fn listed() -> &'static Self {
        static LISTED: LazyLock<Shards> = LazyLock::new(|| Shards::parse(LIST));
        &LISTED
    }

    fn parse(text: &'static str) -> Self {
        let mut shards: Vec<Shard> = Vec::new();
        for line in lines(text) {
            if let Some((name, servers)) = line.strip_prefix('[').and_then(|line| line.split_once(']')) {
                let servers = servers.split_whitespace().map(str::to_owned).collect();
                shards.push(Shard { name, servers, patterns: Vec::new() });
            } else if let Some(shard) = shards.last_mut() {
                shard.patterns.push(line);
            }
        }
        Self(shards)
    }

    pub(crate) fn names(&self) -> Vec<&'static str> {
        self.0.iter().map(|shard| shard.name).collect()
    }

    pub(crate) fn named(&self, name: &str) -> Result<&Shard> {
        self.0.iter().find(|shard| shard.name == name).ok_or_else(|| {
            Error::new(format!("unknown shard {name}; expected one of {}", self.names().join(", ")))
        })
    }

    /// Every pattern with its shard, in the order in which they apply.
    fn rules(&self) -> impl Iterator<Item = (&Shard, &'static str)> {
        self.0.iter().flat_map(|shard| shard.patterns.iter().map(move |pattern| (shard, *pattern)))
    }

    /// The name of the shard that runs a test, and the index of the rule that decides so.
    pub(super) fn assign(&self, id: &str) -> Option<(&'static str, usize)> {
        self.rules()
            .enumerate()
            .find_map(|(at, (shard, pattern))| matches(pattern, id).then_some((shard.name, at)))
    }

    /// Refuses a test without a shard, which no nightly run would include, and a pattern that assigns no test.
    pub(super) fn check<'a>(&self, ids: impl Iterator<Item = &'a str>) -> Result<()> {
        let mut unused: BTreeMap<_, _> = self.rules().enumerate().collect();
        for id in ids {
            let (_, rule) = self
                .assign(id)
                .ok_or_else(|| Error::new(format!("xtask/shards.txt: no shard has {id}: add it to one")))?;
            unused.remove(&rule);
        }
        unused.values().next().map_or(Ok(()), |(_, stale)| {
            Err(Error::new(format!("xtask/shards.txt: {stale} assigns no test: correct or remove the line")))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# comment\r\n[slow] kafka postgres\r\n::slow\r\n\r\n[rest]\r\na::\r\nb::*c\r\n";

    #[test]
    fn first_matching_pattern_assigns_the_shard() {
        let shards = Shards::parse(TEXT);
        let names = ["a::slow", "a::x", "b::x::c", "b::x"].map(|id| Some(shards.assign(id)?.0));
        assert_eq!(names, [Some("slow"), Some("rest"), Some("rest"), None]);
        assert_eq!(shards.named("slow").unwrap().servers, ["kafka", "postgres"]);
        assert!(shards.named("slo").unwrap_err().to_string().ends_with("expected one of slow, rest"));
    }

    #[test]
    fn unassigned_test_and_unused_pattern_are_refused() {
        let check = |text, ids: &[&str]| Shards::parse(text).check(ids.iter().copied());
        check(TEXT, &["a::slow", "a::x", "b::c"]).unwrap();
        for (text, ids, expected) in [
            (TEXT, &["a::slow", "a::x", "b::c", "d::x"][..], "no shard has d::x"),
            (TEXT, &["a::slow", "b::c"], "a:: assigns no test"),
            ("[one]\na::\n[two]\na::", &["a::x", "a::y"], "a:: assigns no test"),
        ] {
            let error = check(text, ids).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn listed_shards_have_distinct_names_patterns_and_known_servers() {
        let shards = Shards::listed();
        let names: std::collections::BTreeSet<_> = shards.names().into_iter().collect();
        assert!(!names.is_empty() && names.len() == shards.0.len());
        for shard in &shards.0 {
            assert!(!shard.patterns.is_empty(), "{}", shard.name);
            test_servers::services::named(&shard.servers).unwrap();
        }
    }
}
