//! Turns the Rust blocks of each page into one module, for `tests/manual/blocks.rs`.
//!
//! Doctests would need hidden lines for what an earlier block defines, and those show in the plain files.

use std::error::Error;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

const DOCS: &str = "../../docs";
/// One folder for each release, with the code of its manual.
const RELEASES: &str = "releases";

fn main() -> Result<(), Box<dyn Error>> {
    let summary = read(&Path::new(DOCS).join("SUMMARY.md"))?;
    let chapters = summary.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    let pages = chapters.chain(["../CHANGELOG.md", "../CONTRIBUTING.md"]).map(PathBuf::from);
    write_modules("pages.rs", DOCS, pages.collect())?;

    println!("cargo::rerun-if-changed={RELEASES}");
    let mut released = Vec::new();
    for release in fs::read_dir(RELEASES)? {
        for page in fs::read_dir(release?.path())? {
            released.push(page?.path());
        }
    }
    write_modules("released.rs", ".", released)
}

/// Writes a module for each of these pages of the folder, and the file `index`, which declares them.
fn write_modules(index: &str, folder: &str, pages: Vec<PathBuf>) -> Result<(), Box<dyn Error>> {
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let mut modules = String::new();
    for page in pages {
        let text = read(&Path::new(folder).join(&page))?;
        // A page with a manifest is built as a project of its own.
        if text.contains("\n```rust\n") && !text.contains("\n```toml\n[package]\n") {
            let path = page.to_string_lossy();
            let name = path.trim_start_matches("../").to_lowercase().replace(['/', '-', '.'], "_");
            let file = out.join(&name).with_extension("rs");
            fs::write(&file, rust_of(&text))?;
            writeln!(modules, "#[path = {file:?}] mod {name};")?;
        }
    }
    Ok(fs::write(out.join(index), modules)?)
}

fn read(page: &Path) -> Result<String, String> {
    println!("cargo::rerun-if-changed={}", page.display());
    fs::read_to_string(page).map_err(|error| format!("failed to read {}: {error}", page.display()))
}

/// The other lines become empty, so that the compiler reports the page's own line numbers.
fn rust_of(page: &str) -> String {
    let mut code = String::new();
    let mut is_rust = false;
    for line in page.lines() {
        if line.starts_with("```") {
            is_rust = line == "```rust";
        } else if is_rust {
            code.push_str(line);
        }
        code.push('\n');
    }
    code
}
