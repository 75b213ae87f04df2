use std::process::Command;
use std::time::Instant;

use test_servers::programs::on_path;
use test_servers::{Error, Result, conda};

use super::cargo::{Compiler, cargo, cargo_test, output, root};
use super::failures::Failures;
use super::setup::tool;
use super::testing::Selection;
use super::totals::Totals;
use super::{book, direction, facade, lints, metadata, node_checks, python_checks, setup, testing};

/// `cargo xtask ci [--full]`: setup, the static checks, quickest first, then `cargo xtask test`.
///
/// It continues after a failed check and lists all failures at the end. Lints, docs and tests share one build.
pub(crate) fn run(args: &[String]) -> Result<bool> {
    if !args.is_empty() && args != ["--full"] {
        return Err(Error::new("usage: cargo xtask ci [--full]"));
    }
    let mut selection = Selection::parse(args)?;
    selection.compiler = Compiler::Clippy;
    let mut steps = Steps::default();
    steps.step("packages and tools", || {
        setup::install_packages(selection.full).and_then(|()| setup::install_tools())
    });
    if !steps.totals.is_success() {
        return Ok(steps.close());
    }
    steps.command("fmt", &mut cargo(&["fmt", "--all", "--check"]));
    let packages = metadata::packages()?;
    steps.step("direction of dependencies", || fail_if_any(&direction::violations(&packages)));
    steps.step("forbidden names", || fail_if_any(&direction::mentions()?));
    for feature in facade::features(&packages)? {
        steps.step(&format!("clients of {}", feature.unwrap_or("no feature")), || {
            facade::check_clients(feature)
        });
    }
    steps.deny();
    steps.conda_tool("actionlint", &[".github/workflows/ci.yml", ".github/workflows/release.yml"]);
    steps.conda_tool("biome", &["lint", "--error-on-warnings", "crates/aftercommit-console/assets"]);
    steps.conda_tool("biome", node_checks::BIOME);
    steps.step("tsc", node_checks::types);
    if book::has_tools() {
        steps.step("book", book::build);
    } else {
        println!("ci: {:40} NOT CHECKED: install mdbook and lychee, or micromamba", "book");
    }
    steps.step("ruff", python_checks::ruff);
    steps.step("mypy", python_checks::mypy);
    steps.command(
        "alert rules",
        &mut tool("promtool", &["test", "rules", "docker/prometheus/alerts.test.yml"]),
    );
    let ((), fetched) = setup::fetch_during(selection.full, || {
        steps.step("build and clippy", lints::check);
        steps.step("doc", check_docs);
    });
    steps.step("server downloads", || fetched);
    steps.tests(&selection);
    Ok(steps.close())
}

/// Builds each library's documentation, one per core, and fails on any warning.
fn check_docs() -> Result<()> {
    const IN_PARALLEL: &str = r#"printf '%s\0' "$@" | xargs -0 -n 1 -P "$(nproc)" bash -c"#;
    let commands = output(
        cargo_test(Compiler::Clippy, &["--doc", "--quiet"])
            .env("RUSTDOC", root().join("xtask/rustdoc-check")),
    )?;
    if commands.trim().is_empty() {
        return Err(Error::new(
            "xtask/rustdoc-check printed no command: check that cargo passes on its output",
        ));
    }
    output(Command::new("bash").args(["-c", IN_PARALLEL, "bash"]).args(commands.lines()).current_dir(root()))
        .map(drop)
}

fn fail_if_any(violations: &[String]) -> Result<()> {
    if violations.is_empty() { Ok(()) } else { Err(Error::new(violations.join("\n"))) }
}

#[derive(Default)]
struct Steps {
    totals: Totals,
    failures: Failures,
}

impl Steps {
    fn step(&mut self, name: &str, check: impl FnOnce() -> Result<()>) {
        let start = Instant::now();
        let result = check();
        let verdict = if result.is_ok() { "ok" } else { "FAILED" };
        println!("ci: {name:40} {verdict:6} {:6.1} s", start.elapsed().as_secs_f64());
        self.totals += Totals::one(result.is_ok());
        if let Err(e) = result {
            println!("{e}");
            self.failures.add(name, &e.to_string());
        }
    }

    fn command(&mut self, name: &str, command: &mut Command) {
        self.step(name, || output(command).map(drop));
    }

    /// The advisory database is not on the crate registry. If it is unreachable, that is reported and counts as neither
    /// passed nor failed.
    fn deny(&mut self) {
        self.command(
            "deny: bans, licences, sources",
            &mut tool("cargo-deny", &["check", "bans", "licenses", "sources"]),
        );
        match output(&mut tool("cargo-deny", &["fetch", "db"])) {
            Ok(_) => self.command(
                "deny: advisories",
                &mut tool("cargo-deny", &["check", "--disable-fetch", "advisories"]),
            ),
            Err(_) => {
                println!("ci: {:40} NOT CHECKED: the advisory database cannot be fetched", "deny: advisories")
            }
        }
    }

    /// Runs a linter that neither Debian 12 nor cargo has, so that setup installs it only from conda-forge.
    fn conda_tool(&mut self, name: &str, args: &[&str]) {
        if conda::TOOLS.is_available() || on_path(name) {
            self.command(name, &mut tool(name, args));
        } else {
            println!("ci: {name:40} NOT CHECKED: install {name} or micromamba");
        }
    }

    fn tests(&mut self, selection: &Selection) {
        match testing::test(selection) {
            Ok((totals, failures)) => {
                self.totals += totals;
                self.failures.append(failures);
            }
            Err(e) => self.step("tests", || Err(e)),
        }
    }

    fn close(self) -> bool {
        self.failures.print();
        self.totals.close();
        self.totals.is_success()
    }
}
