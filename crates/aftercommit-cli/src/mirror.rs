//! `mirror check` and `mirror verify`.

use std::path::Path;
use std::time::Duration;

use aftercommit::Subscription;
use aftercommit::admin::Admin;
use aftercommit::inbox::driver::admin::Role;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::{DatabaseKind, check_database_url};
use aftercommit_mirror::{Connector, Databases, Mirror, Original, Outcome, Pair, inspect, setup, verify};
use serde_json::json;

use crate::args::StoreArgs;
use crate::args::mirror::{MirrorCommand, Setup, TablesArgs};
use crate::args::url::ORIGINAL;
use crate::config::{Config, required_database_url};
use crate::database::{Database, DatabaseLabel};
use crate::doctor::report::{Area, Report};
use crate::interrupt::{stoppable, unless_stopped};
use crate::{exit, output};

const ORIGINAL_LABEL: DatabaseLabel =
    DatabaseLabel { name: "the original's database", advice: "check the URL in --original" };

pub(crate) async fn run(command: &MirrorCommand) -> Result<u8, CommandError> {
    let args = command.tables();
    let mut config = Config::load(&args.config, None, args.database.as_deref())?;
    if config.knows_sources() {
        // A usage error precedes those of the servers.
        selected(&config, args)?;
    }
    let copy_url = required_database_url(args.database.as_deref(), Some(&config))?;
    let store = args.store.with_config(Some(&config));
    let original_url = ORIGINAL.required(args.original.as_deref(), check_database_url)?;
    if DatabaseKind::of(&original_url)? == DatabaseKind::Sqlite {
        return Err(CommandError::Usage(
            "--original: Debezium does not read SQLite; pass a PostgreSQL or MySQL URL".to_owned(),
        ));
    }
    // Safe to abort at any point: it only reads, apart from atomic changes of the status.
    stoppable("stopping", async |stop| {
        unless_stopped(stop, "the database", config.resolve_by_record(&copy_url, &store)).await?;
        let mirrors = selected(&config, args)?;
        let open = async {
            let original = Database::open(&original_url, &StoreArgs::default(), ORIGINAL_LABEL).await?;
            Ok((original, Database::open(&copy_url, &store, DatabaseLabel::ONLY).await?))
        };
        let (original, copy) = unless_stopped(stop, "the databases", open).await?;
        let databases = Databases {
            original: Original {
                database: original.for_mirrors(),
                kind: original.backend().facts().kind,
                name: original.name(),
                address: original.backend().host().unwrap_or_default(),
            },
            copy: copy.for_mirrors(),
        };
        let pairs = async {
            let mut pairs = Vec::new();
            for mirror in mirrors {
                pairs.push(Pair::find(&databases, mirror, args.table.as_deref()).await?);
            }
            Ok::<_, CommandError>(pairs)
        };
        let work = async {
            match command {
                MirrorCommand::Check { print: Some(setup), .. } => {
                    print(*setup, &databases, &pairs.await?).await
                }
                MirrorCommand::Check { connector, .. } => {
                    check(&databases, &pairs.await?, connector.as_deref(), args.json).await
                }
                MirrorCommand::Verify { wait, limit, .. } => {
                    // First, because its error names the privileges that reading the records needs.
                    let admin = copy.admin_for(Role::Reader, crate::inbox::error::failed).await?;
                    compare(&databases, &admin, pairs.await?, *wait, *limit, args.json).await
                }
            }
        };
        let done = stop.run_until_cancelled(work).await.unwrap_or(Err(CommandError::Interrupted));
        tokio::join!(original.close(), copy.close());
        done
    })
    .await
}

fn selected<'a>(
    config: &'a Config,
    args: &TablesArgs,
) -> Result<Vec<(&'a Subscription, &'a Mirror)>, CommandError> {
    let file = args.config.display();
    if !config.knows_sources() {
        return Err(CommandError::Usage(format!(
            "the consumer of {file} has run on several brokers, which name its sources differently; set `broker` in the \
             file, or set AFTERCOMMIT_BROKER_URL"
        )));
    }
    let subscriptions = match &args.source {
        Some(name) => Vec::from_iter(config.select_source(name)),
        None => Vec::from_iter(&config.subscriptions),
    };
    let with_mirror = |it: &'a Subscription| Some((it, config.mirrors.get(&it.source)?));
    let mirrors: Vec<_> = subscriptions.into_iter().filter_map(with_mirror).collect();
    Err(CommandError::Usage(match (mirrors.len(), &args.source) {
        (0, Some(source)) => format!("{file} has no mirror of {source}; correct --source"),
        (0, None) => format!("{file} has no mirror; add `mirror = \"TABLE\"` to a topic"),
        (2.., _) if args.table.is_some() => format!("{file} has several mirrors; pass --source with --table"),
        _ => return Ok(mirrors),
    }))
}

async fn print(setup: Setup, databases: &Databases, pairs: &[Pair<'_>]) -> Result<u8, CommandError> {
    output::out(match setup {
        Setup::Publication => setup::statements(databases, pairs).await?,
        Setup::Connector => setup::connector(databases, pairs),
    });
    Ok(exit::OK)
}

async fn check(
    databases: &Databases,
    pairs: &[Pair<'_>],
    file: Option<&Path>,
    as_json: bool,
) -> Result<u8, CommandError> {
    let connector = file.map(Connector::read).transpose()?;
    let mut report = Report::default();
    for findings in inspect(databases, pairs, connector.as_ref()).await? {
        report.add(Area::Original, findings.original);
        report.add(Area::Copy, findings.copy);
        report.add(Area::Connector, findings.connector);
    }
    Ok(report.print(as_json))
}

async fn compare(
    databases: &Databases,
    admin: &Admin,
    pairs: Vec<Pair<'_>>,
    wait: Duration,
    limit: usize,
    as_json: bool,
) -> Result<u8, CommandError> {
    let mut outcomes = Vec::new();
    for pair in pairs {
        let outcome = verify(databases, admin, pair, wait, limit).await?;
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
        let mirrors = json!({ "mirrors": Vec::from_iter(outcomes.iter().map(Outcome::to_json)) });
        output::out(exit::with_result(
            mirrors,
            error,
            differs.then_some("a copy differs from its original"),
            code,
        ));
    }
    Ok(code)
}
