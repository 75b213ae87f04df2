//! Reads the manual's code blocks, for the tests that parse them.

use std::fs;
use std::path::{Path, PathBuf};

/// The blocks in this language in the book, the README, the changelog and the released manuals, each with
/// the path of its page.
pub(crate) fn blocks(language: &str) -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let summary = fs::read_to_string(root.join("docs/SUMMARY.md")).unwrap();
    let chapters = summary.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    let current = chapters.map(|chapter| root.join("docs").join(chapter));
    let top_level = ["README.md", "CHANGELOG.md"].map(|page| root.join(page));
    let released = entries(root.join("integration-tests/book-tests/releases")).flat_map(entries);
    let mut blocks = Vec::new();
    for page in current.chain(top_level).chain(released) {
        let name = page.strip_prefix(&root).unwrap().display().to_string();
        for rest in fs::read_to_string(&page).unwrap().split(&format!("\n```{language}\n")).skip(1) {
            blocks.push((name.clone(), rest.split_once("```").unwrap().0.to_owned()));
        }
    }
    blocks
}

fn entries(folder: PathBuf) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path())
}
