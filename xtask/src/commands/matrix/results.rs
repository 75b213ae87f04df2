//! Parses a suite's output.

use std::collections::BTreeMap;

use crate::commands::totals::Totals;

/// The worst result of a test over all its variants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    /// Skipped in every variant, with the absent ability and the reason.
    Absent(String),
    Failed,
}

/// The outcomes of one suite by `topic::test`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Results(BTreeMap<String, Outcome>);

impl Results {
    pub(super) fn read(text: &str) -> Self {
        let mut results = Self::default();
        for (name, outcome) in text.lines().filter_map(line) {
            let worst = match (results.0.remove(&name), outcome) {
                (Some(Outcome::Failed), _) | (_, Outcome::Failed) => Outcome::Failed,
                (Some(Outcome::Absent(_)) | None, other) | (Some(other), Outcome::Absent(_)) => other,
                (Some(Outcome::Passed), Outcome::Passed) => Outcome::Passed,
            };
            results.0.insert(name, worst);
        }
        results
    }

    /// Returns `None` if the suite was interrupted or ran no test.
    pub(super) fn read_finished(text: &str) -> Option<Self> {
        let is_finished = text.lines().any(|line| Totals::of_line(line).is_some());
        Some(Self::read(text)).filter(|results| is_finished && !results.0.is_empty())
    }

    pub(super) fn get(&self, test: &str) -> Option<&Outcome> {
        self.0.get(test)
    }

    pub(super) fn failed(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, outcome)| **outcome == Outcome::Failed).map(|(name, _)| name.as_str())
    }
}

/// `test [absent: what, reason] variant::topic::test   ... ok`. A test that skips itself ends in
/// `ignored (absent: what, reason)`.
fn line(line: &str) -> Option<(String, Outcome)> {
    let (head, end) = line.strip_prefix("test ")?.rsplit_once(" ... ")?;
    let (kind, name) = match head.strip_prefix('[') {
        Some(rest) => rest.rsplit_once(']')?,
        None => ("", head),
    };
    let outcome = match end.trim() {
        "ok" => Outcome::Passed,
        "ignored" => Outcome::Absent(kind.trim_start_matches("absent: ").to_owned()),
        end => match end.strip_prefix("ignored (absent: ").and_then(|rest| rest.strip_suffix(')')) {
            Some(reason) => Outcome::Absent(reason.to_owned()),
            None => Outcome::Failed,
        },
    };
    Some((short_name(name.trim())?.to_owned(), outcome))
}

/// A test's name without its variant, as the guarantees cite it: `topic::test`.
pub(super) fn short_name(name: &str) -> Option<&str> {
    let (modules, _) = name.rsplit_once("::")?;
    Some(&name[modules.rfind("::").map_or(0, |at| at + 2)..])
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "running 5 tests\n\
        test                  quorum::once::twice ... ok\n\
        test                  classic::once::twice ... FAILED\n\
        test [absent: Cut, no [wire]] quorum::outage::cut    ... ignored\n\
        test [absent: Cut, no [wire]] outage::stall ... ignored\n\
        test                  classic::outage::cut ... ok\n\
        test                  settle::late ... ignored (absent: a limit, there is none)\n\
        test result: FAILED. 2 passed; 1 failed\n";

    #[test]
    fn worst_variant_counts_and_a_skip_only_if_all_variants_skip() {
        let results = Results::read(TEXT);
        assert_eq!(results.get("once::twice"), Some(&Outcome::Failed));
        assert_eq!(results.get("outage::cut"), Some(&Outcome::Passed));
        assert_eq!(results.get("outage::stall"), Some(&Outcome::Absent("Cut, no [wire]".to_owned())));
        assert_eq!(results.get("settle::late"), Some(&Outcome::Absent("a limit, there is none".to_owned())));
        assert_eq!((results.failed().count(), results.0.len()), (1, 4));
    }

    #[test]
    fn output_without_test_results_is_unfinished() {
        assert_eq!(Results::read_finished("running 3 tests\ntest result: ok. 1 passed ... fine\n"), None);
    }
}
