//! Biome and the TypeScript compiler, on the Node package and the programs that use it.

use std::fs;
use std::process::Command;

use test_servers::{Error, Result, node};

use super::cargo::{output, root};

pub(crate) const BIOME: &[&str] = &[
    "ci",
    "--error-on-warnings",
    "crates/aftercommit-cli/node/pack.ts",
    "crates/aftercommit-cli/node/src",
    "crates/aftercommit-cli/node/tests",
    "examples/node/app.ts",
    "integration-tests/bench/packages",
];

const PROGRAMS: [&str; 2] = ["examples/node/app.ts", "integration-tests/bench/packages/application.ts"];
const OPTIONS: &str =
    "--ignoreConfig --noEmit --strict --skipLibCheck --module nodenext --target esnext --types node";

/// The programs are checked against the compiled declarations, as a user's are.
pub(crate) fn types() -> Result<()> {
    let failed = |error: std::io::Error| Error::new(format!("failed to copy the Node programs: {error}"));
    let parent = tempfile::tempdir().map_err(failed)?;
    let folder = node::build_package(parent.path())?;
    let mut compiler = Command::new(folder.join("node_modules/.bin/tsc"));
    compiler.args(OPTIONS.split(' ')).arg("pack.ts").current_dir(&folder);
    for program in PROGRAMS {
        let name = program.replace('/', "-");
        fs::copy(root().join(program), folder.join(&name)).map_err(failed)?;
        compiler.arg(name);
    }
    output(&mut compiler).map(drop)
}
