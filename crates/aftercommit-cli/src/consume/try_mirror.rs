//! `consume --try` for a mirrored source.

use std::path::Path;

use aftercommit::core::driver::inert;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mirror::{Mirror, Step};

use super::dry_run::{ROLLED_BACK, Tally, message};
use crate::args::SampleArgs;
use crate::config::Config;
use crate::database::Database;
use crate::output;
use crate::samples::{self, Sample};

pub(super) async fn run(
    database: &Database,
    config: &Config,
    mirror: &Mirror,
    (file, args): (&Path, &SampleArgs),
) -> Result<u8, CommandError> {
    let samples = samples::read(file)?;
    if samples.iter().filter_map(|sample| sample.body.as_deref()).any(samples::is_avro_json) {
        return Err(CommandError::Usage(format!(
            "{} is in Avro's JSON encoding, which lacks the schema; use --check, and set `schema_registry` to read the topic",
            file.display()
        )));
    }
    let place = |sample: &Sample| format!("{}:{}", file.display(), sample.line);
    let mut messages = samples.iter().map(|sample| {
        message(sample, config, args)
            .map_err(|what| CommandError::InvalidLine(format!("{}: {what}", place(sample))))
    });
    let mut failures = 0;
    let mut print = |step| match step {
        Step::Preview(index, lines) => {
            output::out(format!("{}: {}", place(&samples[index]), lines.join("\n  ")).trim_end());
        }
        Step::Failed(result, reason) => {
            failures += 1;
            output::out(format!("  would {result}: {}", inert(reason)));
        }
        Step::Deferred(reason) => {
            failures += 1;
            output::out(format!("would be deferred: {}", inert(reason)));
        }
    };
    database.for_mirrors().dry_run(mirror, config.mapping.decoder.clone(), &mut messages, &mut print).await?;
    Ok(Tally { samples: samples.len(), failures }.report(ROLLED_BACK))
}
