//! The `lab` command, and the adapters to the lab crate that `demo` shares.

use std::path::PathBuf;

use aftercommit_diagnostics::command::CommandError;
pub(crate) use aftercommit_lab::role;
use aftercommit_lab::{Archive, Experiment, LogLine, Program, Report, Verdict, Watch};

use crate::args::{self, LabArgs};
use crate::exit;
use crate::interrupt::{CLEANING_UP, interrupted};
use crate::output;

pub(crate) async fn run(args: LabArgs) -> Result<u8, CommandError> {
    let interrupted = interrupted(CLEANING_UP)?;
    let (broker, database) = args.run.urls(Some(args.kind))?;
    let counter = args.counter.map(Into::into);
    let parent = args.out.map_or_else(data_folder, Ok)?;
    let name = match args.experiment {
        args::Experiment::ConsumerCrash => Experiment::CONSUMER_CRASH,
        args::Experiment::LeaseTakeover => Experiment::LEASE_TAKEOVER,
        args::Experiment::RelayCrash => Experiment::RELAY_CRASH,
    };
    let archive = Archive::open(name, &parent, &broker, &database, counter)?;
    let experiment = Experiment { program: Program::this("role")?, broker, database, counter };
    let progress = Progress { lines: !args.run.json };
    let report = match args.experiment {
        args::Experiment::ConsumerCrash => experiment.consumer_crash(&progress, interrupted).await?,
        args::Experiment::LeaseTakeover => experiment.lease_takeover(&progress, interrupted).await?,
        args::Experiment::RelayCrash => experiment.relay_crash(&progress, interrupted).await?,
    };
    // Store first, so that the single JSON object can include a storage error. The result is printed either way.
    let stored = archive.store(&report);
    if args.run.json {
        output::out(json(&report, stored.as_ref().err()))
    } else {
        print(&report)
    }
    match stored {
        Ok(folder) => output::err(format!("stored in {}", folder.display())),
        Err(error) => return Ok(exit::print_error(&error, &[])),
    }
    Ok(match report.card.verdict() {
        Verdict::Held => exit::OK,
        Verdict::Broken | Verdict::FailedAsItMust => exit::FAILED,
        Verdict::Blind => exit::INCONCLUSIVE,
    })
}

fn json(report: &Report, not_stored: Option<&CommandError>) -> serde_json::Value {
    let mut object = report.card.to_json();
    if let Some(error) = not_stored {
        object["error"] = error.to_string().into();
    }
    object
}

fn print(report: &Report) {
    for assertion in &report.card.assertions {
        output::out(assertion);
    }
    output::out(format!("\n{}", report.card).trim_end());
}

/// Follows the XDG base directory specification, which ignores relative paths.
fn data_folder() -> Result<PathBuf, CommandError> {
    let absolute = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let data = absolute("XDG_DATA_HOME").or_else(|| Some(absolute("HOME")?.join(".local/share")));
    let data = data.ok_or_else(|| CommandError::Usage("no home folder found; pass --out DIR".to_owned()))?;
    Ok(data.join("aftercommit/lab"))
}

/// Prints steps to stderr and, if `lines` is set, log lines to stdout.
#[derive(Debug)]
pub(crate) struct Progress {
    pub(crate) lines: bool,
}

impl Watch for Progress {
    fn step(&self, text: &str) {
        output::err(text);
    }

    fn line(&self, line: &LogLine) {
        if self.lines {
            output::out(line);
        }
    }
}
