//! Deterministic simulation of the consumer; see docs/simulation.md.
//!
//! A seed chooses a [`scenario`], [`run`] turns that into a [`history`], and the [`checks`] read only the two.

mod checks;
mod coverage;
mod expected;
mod history;
mod report;
mod run;
mod scenario;

use std::collections::BTreeSet;
use std::io::Write as _;
use std::num::NonZero;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use aftercommit_core::{BoxError, chain};
use clap::Parser;

use self::checks::Violation;
use self::history::Event;
use self::report::Summary;
use self::scenario::Scenario;

/// Together they reach every mechanism and fault, and most expected failures, in about a minute without optimisation. The longest are first.
const QUICK_SEEDS: &[u64] = &[680, 699, 456, 38, 119, 50, 7, 11, 55, 65, 68, 122, 176];
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Runs the consumer in virtual time under faults, and checks its guarantees.
#[derive(Parser)]
#[command(name = "cargo xtask simulate", bin_name = "cargo xtask simulate")]
struct Arguments {
    /// Run one seed, and explain its expected failures too
    #[arg(long, value_name = "N", conflicts_with_all = ["seeds", "from", "quick"])]
    seed: Option<u64>,
    /// Print every event of that seed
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
    let result = match seed {
        Some(seed) => run_one(seed, trace),
        None if quick => run_many(&mut QUICK_SEEDS.iter().copied()),
        None => run_many(&mut (from..from.saturating_add(seeds.get()))),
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

/// Its standard output depends only on the seed.
fn run_one(seed: u64, trace: bool) -> Result<bool, BoxError> {
    let (began, mut summary, mut shown) = (Instant::now(), Summary::default(), BTreeSet::new());
    let (scenario, history, violations) = simulate(seed)?;
    let mut out = std::io::BufWriter::new(std::io::stdout());
    writeln!(out, "{scenario}")?;
    history.iter().filter(|_| trace).try_for_each(|event| writeln!(out, "{event}"))?;
    for violation in violations.iter().filter(|it| shown.insert((it.rule, it.expected.map(|it| it.name)))) {
        writeln!(out, "{}", report::explain(&scenario, &history, violation))?;
    }
    out.flush()?;
    summary.add(&scenario, &history, &violations);
    eprintln!("{}", summary.totals(began.elapsed()));
    Ok(summary.failed.is_empty())
}

/// Each seed runs on one thread, and each core runs one seed at a time.
fn run_many(seeds: &mut (dyn Iterator<Item = u64> + Send)) -> Result<bool, BoxError> {
    let seeds = &Mutex::new(seeds);
    let (began, mut summary, mut next_progress) = (Instant::now(), Summary::default(), PROGRESS_INTERVAL);
    std::thread::scope(|scope| {
        let (sender, results) = mpsc::sync_channel(1);
        for sender in
            std::iter::repeat_n(sender, std::thread::available_parallelism().map_or(1, NonZero::get))
        {
            let seeds = std::iter::from_fn(|| seeds.lock().ok()?.next());
            scope.spawn(move || seeds.map(simulate).all(|result| sender.send(result).is_ok()));
        }
        for result in results {
            let (scenario, history, violations) = result?;
            let mut shown = BTreeSet::new();
            for violation in violations.iter().filter(|it| it.expected.is_none() && shown.insert(it.rule)) {
                println!("{}", report::explain(&scenario, &history, violation));
            }
            summary.add(&scenario, &history, &violations);
            if began.elapsed() >= next_progress {
                next_progress += PROGRESS_INTERVAL;
                eprintln!("so far: {}", summary.totals(began.elapsed()));
            }
        }
        Ok::<_, BoxError>(())
    })?;
    let is_covered = summary.print_coverage();
    println!("{}", summary.totals(began.elapsed()));
    Ok(is_covered && summary.failed.is_empty())
}
