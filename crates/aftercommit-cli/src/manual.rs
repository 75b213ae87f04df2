//! Reads the manual's code blocks, for the tests that parse them.

use std::path::Path;

/// The blocks in this language in the book, the README and the changelog, each with the name of its page.
pub(crate) fn blocks(language: &str) -> Vec<(String, String)> {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let read = |page: &str| std::fs::read_to_string(docs.join(page)).unwrap();
    let summary = read("SUMMARY.md");
    let chapters = summary.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    let mut blocks = Vec::new();
    for page in chapters.chain(["../README.md", "../CHANGELOG.md"]) {
        for rest in read(page).split(&format!("\n```{language}\n")).skip(1) {
            blocks.push((page.to_owned(), rest.split_once("```").unwrap().0.to_owned()));
        }
    }
    blocks
}
