//! Checks the test, metric and file names that the manual cites.

use std::collections::BTreeSet;
use std::fs;

use crate::pages::{Page, files, root};

const SUITES: &str = "crates/aftercommit-conformance/src";
const METRICS: [&str; 2] =
    ["crates/aftercommit-inbox/src/metrics.rs", "crates/aftercommit-admin/src/status.rs"];

/// The number of cited conformance tests, and those that do not exist.
pub(crate) fn conformance_tests(pages: &[Page]) -> (usize, Vec<String>) {
    let lists: Vec<(String, String)> = files(&root().join(SUITES))
        .iter()
        .filter_map(|path| {
            let text = fs::read_to_string(path).ok()?;
            let list = text.split("cases! {").nth(1)?.split('}').next()?.to_owned();
            Some((list.split('"').nth(1)?.to_owned(), list))
        })
        .collect();
    let named = |page: &Page| {
        let spans = page.spans().into_iter().filter_map(|span| span.split_once("::"));
        let cited = spans.filter(|(topic, test)| lists.iter().any(|(t, _)| t == topic) && !test.is_empty());
        cited.map(|(topic, test)| (topic.to_owned(), test.to_owned())).collect::<Vec<_>>()
    };
    let all: Vec<_> = pages.iter().flat_map(named).collect();
    let exists = |topic: &str, test: &str| {
        let words = lists.iter().filter(|(t, _)| t == topic);
        words.flat_map(|(_, list)| list.split(|c: char| !c.is_alphanumeric() && c != '_')).any(|w| w == test)
    };
    let missing = all.iter().filter(|(topic, test)| !exists(topic, test));
    (all.len(), missing.map(|(topic, test)| format!("{topic}::{test}")).collect())
}

/// The metrics in the code, and those that begin a row of a table.
pub(crate) fn metrics(page: &Page) -> (BTreeSet<String>, BTreeSet<String>) {
    let code = METRICS.map(|file| fs::read_to_string(root().join(file)).unwrap()).concat();
    let quoted = code.split('"').skip(1).step_by(2).filter(|text| text.starts_with("aftercommit_"));
    let rows = page.text.lines().filter_map(|line| line.strip_prefix("| `aftercommit_"));
    let rows = rows.filter_map(|row| Some(format!("aftercommit_{}", row.split('`').next()?)));
    (quoted.map(str::to_owned).collect(), rows.collect())
}

/// The number of cited files of the repository, and those that do not exist. Patterns are not checked.
pub(crate) fn source_files(pages: &[Page]) -> (usize, Vec<&str>) {
    let folders = ["crates", "docker", "examples", "integration-tests", "xtask"];
    let files: Vec<_> = folders.iter().flat_map(|folder| files(&root().join(folder))).collect();
    let mut cited: Vec<_> = pages.iter().flat_map(Page::spans).collect();
    let is_rooted = |span: &str| span.split_once('/').is_some_and(|(folder, _)| folders.contains(&folder));
    cited.retain(|span| span.ends_with(".rs") || (is_rooted(span) && span.contains('.')));
    cited.retain(|span| !span.contains([' ', '<', '*', '{']));
    let found = cited.len();
    cited.retain(|span| !files.iter().any(|file| file.ends_with(span)));
    (found, cited)
}
