use std::fs;
use std::path::{Path, PathBuf};

/// A page of the manual.
#[derive(Debug)]
pub(crate) struct Page {
    /// From the workspace's root.
    pub(crate) path: String,
    pub(crate) text: String,
}

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().to_owned()
}

/// The top-level pages and everything under docs/.
pub(crate) fn pages() -> Vec<Page> {
    let mut paths = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md"].map(str::to_owned).to_vec();
    let docs = files(&root().join("docs"));
    let docs = docs.iter().map(|file| file.strip_prefix(root()).unwrap().to_str().unwrap());
    paths.extend(docs.filter(|path| path.ends_with(".md")).map(str::to_owned));
    paths.iter().map(|path| Page::read(path)).collect()
}

/// The code of the released manuals.
pub(crate) fn released_pages() -> Vec<Page> {
    let files = files(&root().join("integration-tests/book-tests/releases"));
    files.iter().map(|file| Page::read(file.strip_prefix(root()).unwrap().to_str().unwrap())).collect()
}

/// The files in this folder and below it.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let is_installed = |path: &PathBuf| path.ends_with("node_modules") || path.ends_with(".venv");
    paths
        .filter(|path| !is_installed(path))
        .flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] })
        .collect()
}

impl Page {
    pub(crate) fn read(path: &str) -> Self {
        let text = fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"));
        Self { path: path.to_owned(), text }
    }

    /// The contents of the fenced blocks in this language.
    pub(crate) fn blocks(&self, language: &str) -> Vec<&str> {
        let fence = format!("\n```{language}\n");
        let opened = self.text.split(fence.as_str()).skip(1);
        opened.map(|rest| &rest[..=rest.find("\n```").expect("a block that is not closed")]).collect()
    }

    /// The inline code spans outside fenced blocks.
    pub(crate) fn spans(&self) -> Vec<&str> {
        let prose = self.text.split("\n```").step_by(2);
        prose.flat_map(|text| text.split('`').skip(1).step_by(2)).collect()
    }
}
