//! `cargo xtask matrix`: where the tests of docs/internals/tests.md run, according to the test binaries and the tiers.

mod coverage;
mod guarantees;
mod page;

use std::fs;
use std::sync::LazyLock;

use test_servers::{Error, Result};

use super::cargo::{Compiler, root};
use super::setup;
use super::testing::binary::{self, Binary};
use coverage::Coverage;

/// The columns of the tables, in order.
static BROKERS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let servers = super::brokers::BROKERS.iter().flat_map(|broker| broker.columns);
    ["memory", "sqlqueue", "pgqueue"].iter().chain(servers).copied().collect()
});
const DATABASES: &[&str] = &["postgres", "mysql", "mariadb", "sqlite"];

const GUARANTEES: &str = "docs/internals/tests.md";
const MATRIX: &str = "docs/internals/matrix.md";

/// `cargo xtask matrix`: writes docs/internals/matrix.md.
pub(crate) fn run(args: &[String]) -> Result<bool> {
    if !args.is_empty() {
        return Err(Error::new(
            "usage: cargo xtask matrix; to test a pair, run `cargo xtask test --all-pairs on_BROKER::DATABASE`",
        ));
    }
    setup::install_packages(false)?;
    let page = render(&binary::build(Compiler::Rustc)?)?;
    fs::write(root().join(MATRIX), page).map_err(|e| Error::new(format!("writing {MATRIX}: {e}")))?;
    println!("matrix: wrote {MATRIX}");
    Ok(true)
}

/// Fails if the tiers leave a guarantee untested on a broker or database, or if docs/internals/matrix.md is out of date.
pub(crate) fn check(binaries: &[Binary]) -> Result<()> {
    if render(binaries)?.lines().eq(read(MATRIX)?.lines()) {
        return Ok(());
    }
    Err(Error::new(format!(
        "{MATRIX} does not match the tests: run `cargo xtask matrix` and review the change"
    )))
}

fn render(binaries: &[Binary]) -> Result<String> {
    let groups = guarantees::read(&read(GUARANTEES)?);
    if groups.is_empty() {
        return Err(Error::new(format!("{GUARANTEES} has no table of tests under \"## Conformance tests\"")));
    }
    let mut coverage = Coverage::default();
    for binary in binaries {
        for test in &binary.tests {
            coverage.add(&binary.name, test, binary.skipped.get(test).map(String::as_str));
        }
    }
    for group in &groups {
        BROKERS.iter().chain(DATABASES).try_for_each(|server| coverage.check(group, server))?;
    }
    Ok(page::render(&groups, &coverage))
}

fn read(file: &str) -> Result<String> {
    fs::read_to_string(root().join(file)).map_err(|e| Error::new(format!("reading {file}: {e}")))
}
