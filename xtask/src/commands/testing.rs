//! `cargo xtask test`

pub(super) mod binary;
mod direct;
mod job;
mod patterns;
mod plan;
mod scheduler;
mod shards;
pub(super) mod tiers;

use std::io::Write as _;
use std::process::Command;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use test_servers::{Error, Result};

use super::cargo::{cargo, output, root, succeeds};
use super::environment::{self, TestEnvironment};
use super::failures::Failures;
use super::totals::Totals;
use super::{facade, matrix, metadata, servers, setup};
use binary::Binary;
pub(crate) use tiers::Selection;

/// The id of the script that packages the crates and installs the program.
const PACKAGE: &str = "workspace/package";
/// The id of the check that the tiers test every guarantee on every broker.
const MATRIX: &str = "workspace/matrix";
/// The id of the long run of the simulation, which has a build of its own.
const SIMULATION: &str = "workspace/simulation";

/// `cargo xtask test [--full | --all-pairs | --shard NAME] [--clippy] [--list] [FILTER...]`, or with arguments for `cargo test`.
pub(crate) fn run(args: &[String]) -> Result<bool> {
    let selection = (!direct::is_requested(args)).then(|| Selection::parse(args)).transpose()?;
    setup::install_packages(selection.as_ref().is_none_or(|selection| selection.full))?;
    let (totals, failures) = match selection {
        Some(selection) if selection.list => return list(&selection).map(|()| true),
        Some(selection) => {
            let (catalog, fetched) = setup::fetch_during(selection.full, || Catalog::build(&selection));
            run_built(&fetched.and(catalog)?, &selection)?
        }
        None => setup::fetch(true).and_then(|()| direct::test(args))?,
    };
    println!("servers started here stay up: `cargo xtask services down` stops them");
    failures.print();
    totals.close();
    Ok(totals.is_success())
}

/// `cargo xtask shards`
pub(crate) fn print_shards() -> bool {
    println!("{}", shards::Shards::listed().names().join("\n"));
    true
}

/// Builds the tests, starts the servers and runs the selection.
pub(crate) fn test(selection: &Selection) -> Result<(Totals, Failures)> {
    run_built(&Catalog::build(selection)?, selection)
}

fn run_built(catalog: &Catalog, selection: &Selection) -> Result<(Totals, Failures)> {
    let start = Instant::now();
    let environment = TestEnvironment::new(match selection.shard {
        Some(shard) => servers::start_named(&shard.servers)?,
        None => servers::start(selection.full)?,
    });
    let mut jobs = plan::jobs(&catalog.binaries, selection);
    for job in &mut jobs {
        environment.apply(&mut job.command);
    }
    let (mut totals, mut failures) = scheduler::run(jobs, &root().join("target/test-output"))?;
    let mut record = |id: &str, result: Result<()>| {
        let result = Totals::one(result.inspect_err(|e| failures.add(id, &e.to_string())).is_ok());
        println!("tests: {id}: {result}");
        totals += result;
    };
    if selection.includes(MATRIX) {
        record(MATRIX, matrix::check(&catalog.binaries));
    }
    // After the jobs: the compiler would take both cores from tests with timeouts.
    for (id, feature) in catalog.builds.iter().filter(|(id, _)| selection.includes(id)) {
        record(id, facade::build(feature.as_deref()));
    }
    if selection.includes(PACKAGE) {
        println!("tests: {PACKAGE}: packaging and installing; the first run takes several minutes");
        let mut script = Command::new(root().join("xtask/package-check"));
        record(PACKAGE, output(script.envs(environment::for_test_builds())).map(drop));
    }
    if selection.includes(SIMULATION) {
        record(SIMULATION, simulate());
    }
    println!("tests: finished in {} s, not counting the build", start.elapsed().as_secs());
    let omitted = catalog
        .ids
        .iter()
        .filter(|id| selection.passes_filters(id) && !tiers::is_on_request(id) && !selection.includes(id))
        .count();
    if !selection.full && omitted > 0 {
        println!(
            "tests: this was the quick tier; `cargo xtask test --full [FILTER]` runs {omitted} more tests"
        );
    }
    Ok((totals, failures))
}

/// Each run takes new seeds, because those that have passed once find nothing more until the code changes.
fn simulate() -> Result<()> {
    const SEEDS: u64 = 2000;
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let (count, first) = (SEEDS.to_string(), (seconds * SEEDS).to_string());
    println!("tests: to repeat these seeds: cargo xtask simulate --seeds {count} --from {first}");
    if succeeds(&mut cargo(&["xtask", "simulate", "--seeds", &count, "--from", &first]))? {
        return Ok(());
    }
    Err(Error::new("the simulation failed: see its output above"))
}

fn list(selection: &Selection) -> Result<()> {
    for id in Catalog::build(selection)?.ids.iter().filter(|id| selection.includes(id)) {
        // A reader such as `head` may close the pipe.
        if writeln!(std::io::stdout(), "{id}").is_err() {
            break;
        }
    }
    Ok(())
}

/// The tests of both tiers.
struct Catalog {
    binaries: Vec<Binary>,
    /// The id of each build of the facade, and its only feature.
    builds: Vec<(String, Option<String>)>,
    ids: Vec<String>,
}

impl Catalog {
    fn build(selection: &Selection) -> Result<Self> {
        let binaries = binary::build(selection.compiler)?;
        let builds: Vec<_> = facade::features(&metadata::packages()?)?
            .into_iter()
            .map(|feature| {
                (format!("aftercommit/features::{}", feature.unwrap_or("none")), feature.map(str::to_owned))
            })
            .collect();
        let tests = binaries.iter().flat_map(|binary| binary.tests.iter().map(|test| binary.id(test)));
        let ids: Vec<_> = tests
            .chain([plan::DOCTESTS, MATRIX, PACKAGE, SIMULATION].map(str::to_owned))
            .chain(builds.iter().map(|(id, _)| id.clone()))
            .collect();
        tiers::check_patterns(&ids)?;
        tiers::check_shards(&ids)?;
        selection.check(&ids)?;
        Ok(Self { binaries, builds, ids })
    }
}
