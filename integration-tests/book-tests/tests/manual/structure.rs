//! Checks how the book is organised.

use std::collections::BTreeSet;

use crate::links;
use crate::pages::{Page, files, pages, root};

/// The pages in the book's folders.
fn chapters() -> impl Iterator<Item = Page> {
    pages().into_iter().filter(|page| page.path.matches('/').count() > 1)
}

#[test]
fn summary_lists_every_page() {
    let summary = Page::read("docs/SUMMARY.md");
    let listed = BTreeSet::from_iter(links::targets(&summary).map(|page| format!("docs/{page}")));
    assert_eq!(listed, chapters().map(|page| page.path).chain(["docs/index.md".to_owned()]).collect());
}

#[test]
fn guides_begin_with_an_example_and_end_with_limits() {
    let guides = Vec::from_iter(chapters().filter(|page| page.path.starts_with("docs/guides/")));
    assert!(guides.len() > 10);
    for page in guides {
        let mut headings = page.text.lines().filter_map(|line| line.strip_prefix("## "));
        assert_eq!(
            [headings.next(), headings.next_back()],
            [Some("Example"), Some("Limits")],
            "{}",
            page.path
        );
    }
}

#[test]
fn path_to_production_has_at_most_6000_words() {
    let index = Page::read("docs/index.md").text;
    let steps = index.lines().filter(|line| line.starts_with(char::is_numeric));
    let path = Vec::from_iter(steps.filter_map(|step| step.split(['(', ')']).nth(1)));
    assert_eq!(path.last(), Some(&"guides/production.md"));
    let words = path.iter().map(|page| Page::read(&format!("docs/{page}")).text.split_whitespace().count());
    let words: usize = words.sum();
    assert!(words <= 6000, "{path:?} have {words} words");
}

#[test]
fn pages_that_the_code_names_exist() {
    let chapters = Vec::from_iter(chapters().map(|page| page.path));
    let mut found = 0;
    for file in ["crates", "docker", "examples", "integration-tests/bench", "xtask"]
        .iter()
        .flat_map(|it| files(&root().join(it)))
    {
        let text = String::from_utf8_lossy(&std::fs::read(&file).unwrap()).into_owned();
        let is_path = |c: char| c.is_ascii_lowercase() || "/-.".contains(c);
        let paths =
            text.match_indices("docs/").filter_map(|(at, _)| text[at..].split(|c| !is_path(c)).next());
        for path in paths.map(|path| path.trim_end_matches('.')).filter(|path| path.ends_with(".md")) {
            assert!(chapters.iter().any(|chapter| chapter == path), "{} names {path}", file.display());
            found += 1;
        }
    }
    assert!(found > 10, "found only {found} pages; has the notation changed?");
}
