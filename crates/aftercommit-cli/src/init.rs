//! The `init` command: writes a config file for `consume` from a sample message and a table.

mod columns;
mod fields;
mod mirror;
mod parameter;
mod statement;
mod text;
mod unit;

use std::io::Write as _;

use aftercommit::core::driver::inert;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::{check_broker_url, shell_quote};

use self::fields::Fields;
use self::mirror::Format;
use crate::args::{InitArgs, StoreArgs, url};
use crate::database::{Database, DatabaseLabel};
use crate::{exit, output, samples};

const AVRO_ADVICE: &str = "the sample is in Avro's JSON encoding, so its values were not checked; set `schema_registry` in the config file";

pub(crate) async fn run(mut args: InitArgs) -> Result<u8, CommandError> {
    let samples = samples::read(&args.sample)?;
    let fields = Fields::of(samples.iter().filter_map(|sample| sample.body.as_deref())).ok_or_else(|| {
        let name = args.sample.display();
        CommandError::Usage(format!(
            "{name} has no JSON object; write a message's body in it, not a list of them"
        ))
    })?;
    if args.broker.is_some() {
        url::BROKER.required(args.broker.as_deref(), check_broker_url)?;
    }
    let (url, existing) = args.connection.resolve()?;
    // Unexpanded, so that no variable's value is written to the new file.
    let template = |setting| Some(existing.as_ref()?.url_template(setting)?.0.clone());
    args.broker = args.broker.or_else(|| template(url::BROKER));
    args.connection.database = args.connection.database.or_else(|| template(url::DATABASE));
    args.schema = existing.as_ref().and_then(|config| Some(config.schema.as_ref()?.template.clone()));
    let args = &args;
    let database = Database::open(&url, &StoreArgs::default(), DatabaseLabel::ONLY).await?;
    let format = Format::of(&samples);
    let written = async {
        let table = columns::read(&database, &args.table).await;
        let table =
            table.map_err(CommandError::context("failed to read the table's columns"))?.ok_or_else(|| {
                CommandError::Usage(format!(
                    "the table {} does not exist; create it, or correct --table",
                    args.table
                ))
            })?;
        if args.mirror || format.is_change(&table) {
            mirror::config(args, &database, &table, &samples, &format).await
        } else {
            text::config(args, &table, &fields)
        }
    }
    .await;
    database.close().await;
    let (config, mut warnings) = written?;
    warnings.extend(format.is_avro.then(|| AVRO_ADVICE.to_owned()));
    let file = if let Some(path) = &args.output {
        let name = path.display().to_string();
        let written = std::fs::File::create_new(path).and_then(|mut file| file.write_all(config.as_bytes()));
        written.map_err(|error| {
            CommandError::Usage(format!("failed to create {name}: {error}; pass another --output"))
        })?;
        output::err(format!("wrote {name}"));
        shell_quote(&name)
    } else {
        output::out(config.trim_end());
        "FILE".to_owned()
    };
    warnings.iter().for_each(|warning| output::warn(format!("warning: {}", inert(warning))));
    let sample = shell_quote(&args.sample.display().to_string());
    let check = if format.is_avro { "--check".to_owned() } else { format!("--try {sample}") };
    output::err(format!("read its comments, then run `aftercommit consume --config {file} {check}`"));
    Ok(exit::OK)
}
