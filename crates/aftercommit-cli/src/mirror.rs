//! `mirror check` and `mirror verify`.

use std::path::Path;
use std::time::Duration;

use aftercommit::Subscription;
use aftercommit_diagnostics::{DatabaseKind, check_database_url};
use serde_json::json;

use super::inspect::{self, Connector};
use super::pair::{Databases, Pair};
use super::{Mirror, verify};
use crate::args::StoreArgs;
use crate::args::mirror::{MirrorCommand, Setup, TablesArgs};
use crate::args::url::ORIGINAL;
use crate::config::{Config, required_database_url};
use crate::database::{Database, DatabaseLabel};
use crate::doctor::report::Report;
use crate::error::CliError;
use crate::interrupt::{stoppable, unless_stopped};
use crate::{exit, output};

const ORIGINAL_LABEL: DatabaseLabel =
    DatabaseLabel { name: "the original's database", advice: "check the URL in --original" };

pub(crate) async fn run(command: &MirrorCommand) -> Result<u8, CliError> {
    let args = command.tables();
    let config = Config::load(&args.config, args.database.as_deref())?;
    let mirrors = selected(&config, args)?;
    let copy_url = required_database_url(args.database.as_deref(), Some(&config))?;
    let original_url = ORIGINAL.required(args.original.as_deref(), check_database_url)?;
    if DatabaseKind::of(&original_url)? == DatabaseKind::Sqlite {
        return Err(CliError::Usage(
            "--original: Debezium does not read SQLite; pass a PostgreSQL or MySQL URL".to_owned(),
        ));
    }
    // Safe to abort at any point: it only reads, apart from atomic changes of the status.
    stoppable("stopping", async |stop| {
        let open = async {
            let original = Database::open(&original_url, &StoreArgs::default(), ORIGINAL_LABEL).await?;
            Ok(Databases {
                original,
                copy: Database::open(&copy_url, &args.store, DatabaseLabel::ONLY).await?,
            })
        };
        let databases = unless_stopped(stop, "the databases", open).await?;
        let work = async {
            let mut pairs = Vec::new();
            for mirror in mirrors {
                pairs.push(Pair::find(&databases, mirror, args.table.as_deref()).await?);
            }
            match command {
                MirrorCommand::Check { print: Some(setup), .. } => print(*setup, &databases, &pairs).await,
                MirrorCommand::Check { connector, .. } => {
                    check(&databases, &pairs, connector.as_deref(), args.json).await
                }
                MirrorCommand::Verify { wait, limit, .. } => {
                    compare(&databases, pairs, *wait, *limit, args.json).await
                }
            }
        };
        let done = stop.run_until_cancelled(work).await.unwrap_or(Err(CliError::Interrupted));
        tokio::join!(databases.original.close(), databases.copy.close());
        done
    })
    .await
}

fn selected<'a>(
    config: &'a Config,
    args: &TablesArgs,
) -> Result<Vec<(&'a Subscription, &'a Mirror)>, CliError> {
    let subscriptions =
        config.subscriptions.iter().filter(|it| args.source.as_ref().is_none_or(|name| *name == it.source));
    let mirrors = Vec::from_iter(subscriptions.filter_map(|it| Some((it, config.mirrors.get(&it.source)?))));
    let file = args.config.display();
    Err(CliError::Usage(match (mirrors.len(), &args.source) {
        (0, Some(source)) => format!("{file} has no mirror of {source}; correct --source"),
        (0, None) => format!("{file} has no mirror; add `mirror = \"TABLE\"` to a source"),
        (2.., _) if args.table.is_some() => format!("{file} has several mirrors; pass --source with --table"),
        _ => return Ok(mirrors),
    }))
}

async fn print(setup: Setup, databases: &Databases, pairs: &[Pair<'_>]) -> Result<u8, CliError> {
    output::out(match setup {
        Setup::Publication => inspect::setup::statements(databases, pairs).await?,
        Setup::Connector => inspect::setup::connector(databases, pairs),
    });
    Ok(exit::OK)
}

async fn check(
    databases: &Databases,
    pairs: &[Pair<'_>],
    file: Option<&Path>,
    as_json: bool,
) -> Result<u8, CliError> {
    let connector = file.map(Connector::read).transpose()?;
    let mut report = Report::default();
    for pair in pairs {
        inspect::run(databases, pair, connector.as_ref(), &mut report).await?;
    }
    Ok(report.print(as_json))
}

async fn compare(
    databases: &Databases,
    pairs: Vec<Pair<'_>>,
    wait: Duration,
    limit: usize,
    as_json: bool,
) -> Result<u8, CliError> {
    let mut outcomes = Vec::new();
    for pair in pairs {
        let outcome = verify::run(databases, pair, wait, limit).await?;
        if !as_json {
            output::out(outcome.to_text());
        }
        outcomes.push(outcome);
    }
    let error = outcomes.iter().find_map(|it| it.status_error.as_ref());
    let error_code = error.map(|error| exit::print_error(error, &[]));
    let differs = outcomes.iter().any(|it| !it.is_equal());
    let code = if differs { exit::FAILED } else { error_code.unwrap_or(exit::OK) };
    if as_json {
        let mirrors = json!({ "mirrors": Vec::from_iter(outcomes.iter().map(verify::Outcome::to_json)) });
        output::out(exit::with_result(
            mirrors,
            error,
            differs.then_some("a copy differs from its original"),
            code,
        ));
    }
    Ok(code)
}
