//! Deterministic simulation of the consumer; see docs/internals/simulation.md.
//!
//! A seed chooses a [`scenario`], [`run`] turns that into a [`history`], and the [`checks`] read only the two.

mod checks;
mod coverage;
mod history;
mod report;
mod run;
mod scenario;

use std::collections::BTreeSet;
use std::io::Write as _;
use std::num::NonZero;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit_core::BoxError;
use aftercommit_core::driver::chain;
use clap::Parser;
use parking_lot::Mutex;

use self::checks::Violation;
use self::history::Event;
use self::report::Summary;
use self::scenario::Scenario;

/// Together they reach every mechanism and fault in about a minute without optimisation. The longest are first.
const QUICK_SEEDS: &[u64] = &[
    680,
    456,
    3_598_207_998_158,
    3_598_362_013_439,
    38,
    76,
    78,
    119,
    50,
    7,
    11,
    65,
    68,
    122,
    176,
    26,
    8,
    465,
    1027,
    815_202_387,
];
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The system's allocator takes a tenth of a run. In a test build, this one is unoptimised and slower.
#[cfg(not(debug_assertions))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs the consumer in virtual time under faults, and checks its guarantees.
#[derive(Parser)]
#[command(name = "cargo xtask simulate", bin_name = "cargo xtask simulate")]
struct Arguments {
    /// Run these seeds, separated by commas, and explain their failures
    #[arg(long, value_name = "N", value_delimiter = ',', conflicts_with_all = ["seeds", "from", "quick"])]
    seed: Vec<u64>,
    /// Print every event of those seeds
    #[arg(long, requires = "seed", conflicts_with_all = ["seeds", "from", "quick"])]
    trace: bool,
    /// Run the fixed seeds of the quick tier
    #[arg(long, conflicts_with_all = ["seeds", "from"])]
    quick: bool,
    /// Run this many seeds
    #[arg(long, value_name = "N", default_value = "200")]
    seeds: NonZero<u64>,
    /// The first of those seeds
    #[arg(long, value_name = "N", default_value = "0")]
    from: u64,
}

fn main() -> ExitCode {
    let Arguments { seed, trace, quick, seeds, from } = Arguments::parse();
    let result = if !seed.is_empty() {
        run_listed(&seed, trace)
    } else if quick {
        run_many(&mut QUICK_SEEDS.iter().copied())
    } else {
        run_many(&mut (from..from.saturating_add(seeds.get())))
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {}", chain(&*error));
            ExitCode::FAILURE
        }
    }
}

fn simulate(seed: u64) -> Result<(Arc<Scenario>, Vec<Event>, Vec<Violation>), BoxError> {
    let scenario = Arc::new(Scenario::new(seed));
    let history =
        run::run(&scenario).map_err(|error| format!("seed {seed} could not run: {}", chain(&*error)))?;
    let violations = checks::check(&scenario, &history);
    Ok((scenario, history, violations))
}

/// Its standard output depends only on the seeds.
fn run_listed(seeds: &[u64], trace: bool) -> Result<bool, BoxError> {
    let (began, mut summary) = (Instant::now(), Summary::default());
    let mut out = std::io::BufWriter::new(std::io::stdout());
    for seed in seeds {
        let (scenario, history, violations) = simulate(*seed)?;
        writeln!(out, "{scenario}")?;
        history.iter().filter(|_| trace).try_for_each(|event| writeln!(out, "{event}"))?;
        let mut shown = BTreeSet::new();
        for violation in violations.iter().filter(|it| shown.insert(it.rule)) {
            writeln!(out, "{}", report::explain(&scenario, &history, violation))?;
        }
        out.flush()?;
        summary.add(&scenario, &history, &violations);
    }
    eprintln!("{}", summary.totals(began.elapsed()));
    Ok(summary.failed.is_empty())
}

/// Each seed runs on one thread, and each core runs one seed at a time.
fn run_many(seeds: &mut (dyn Iterator<Item = u64> + Send)) -> Result<bool, BoxError> {
    let (began, seeds) = (Instant::now(), Mutex::new(Some(seeds)));
    let results = Mutex::new((Summary::default(), PROGRESS_INTERVAL));
    let work = || -> Result<(), BoxError> {
        for seed in std::iter::from_fn(|| seeds.lock().as_mut()?.next()) {
            // An error ends the other threads too.
            let (scenario, history, violations) = simulate(seed).inspect_err(|_| *seeds.lock() = None)?;
            if let Some(violation) = violations.first() {
                println!("{}", report::headline(seed, violation));
            }
            let (summary, next_progress) = &mut *results.lock();
            summary.add(&scenario, &history, &violations);
            if began.elapsed() >= *next_progress {
                *next_progress += PROGRESS_INTERVAL;
                eprintln!("so far: {}", summary.totals(began.elapsed()));
            }
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let others = Vec::from_iter((1..cores).map(|_| scope.spawn(work)));
        work()?;
        others.into_iter().try_for_each(|thread| thread.join().map_err(|_| "a seed panicked")?)
    })?;
    let (summary, _) = &*results.lock();
    let is_covered = summary.print_coverage();
    if !summary.failed.is_empty() {
        let failed = Vec::from_iter(summary.failed.iter().map(u64::to_string));
        println!("to explain the failures: cargo xtask simulate --seed {}", failed.join(","));
    }
    println!("{}", summary.totals(began.elapsed()));
    Ok(is_covered && summary.failed.is_empty())
}
