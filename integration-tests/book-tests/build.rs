//! Turns the Rust blocks of each page into one module, for `tests/manual/blocks.rs`.
//!
//! Doctests would need hidden lines for what an earlier block defines, and those show in the plain files.

use std::error::Error;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    let (out, mut modules) = (PathBuf::from(env::var("OUT_DIR")?), String::new());
    let summary = read("SUMMARY.md")?;
    let chapters = summary.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    for page in chapters.chain(["../CHANGELOG.md", "../CONTRIBUTING.md"]) {
        let text = read(page)?;
        // A page with a manifest is built as a project of its own.
        if text.contains("\n```rust\n") && !text.contains("\n```toml\n[package]\n") {
            let name = page.trim_start_matches("../").to_lowercase().replace(['/', '-', '.'], "_");
            let file = out.join(&name).with_extension("rs");
            fs::write(&file, rust_of(&text))?;
            writeln!(modules, "#[path = {file:?}] mod {name};")?;
        }
    }
    Ok(fs::write(out.join("pages.rs"), modules)?)
}

fn read(page: &str) -> Result<String, String> {
    println!("cargo::rerun-if-changed=../../docs/{page}");
    fs::read_to_string(format!("../../docs/{page}")).map_err(|e| format!("failed to read docs/{page}: {e}"))
}

/// The other lines become empty, so that the compiler reports the page's own line numbers.
fn rust_of(page: &str) -> String {
    let (mut code, mut is_rust) = (String::new(), false);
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
