//! `cargo xtask book`: builds the manual and checks the links of the result.

use test_servers::programs::on_path;
use test_servers::{Error, Result, conda};

use super::cargo::{output, root};
use super::setup::{self, tool};

/// As in book.toml.
const BOOK: &str = "target/book";

pub(crate) fn run(args: &[String]) -> Result<bool> {
    if !args.is_empty() {
        return Err(Error::new("usage: cargo xtask book"));
    }
    if !has_tools() {
        return Err(Error::new("cannot build the manual: put mdbook and lychee, or micromamba, on PATH"));
    }
    if conda::TOOLS.is_available() {
        conda::TOOLS.install(&setup::progress)?;
    }
    build()?;
    println!("book: open {BOOK}/index.html");
    Ok(true)
}

pub(crate) fn has_tools() -> bool {
    conda::TOOLS.is_available() || (on_path("mdbook") && on_path("lychee"))
}

/// Links to other sites are not checked, so that the result depends only on the commit.
pub(crate) fn build() -> Result<()> {
    output(&mut tool("mdbook", &["build"]))?;
    let check = ["--offline", "--include-fragments", "--no-progress", "--no-ignore", "--root-dir"];
    output(tool("lychee", &check).arg(root().join(BOOK)).arg(format!("{BOOK}/**/*.html"))).map(drop)
}
