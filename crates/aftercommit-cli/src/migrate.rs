//! The `migrate` command.

mod broker;
mod sources;
mod wait;

use std::error::Error;
use std::path::PathBuf;

use aftercommit::core::{Fault, StoreError};
use aftercommit::inbox::InboxStore as _;
use aftercommit::outbox::OutboxStore as _;
use aftercommit::sql::sqlx::{self, AssertSqlSafe};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::{DatabaseKind, describe};

use crate::args::{MigrateArgs, StoreArgs};
use crate::config::process::{check_distinct, shared};
use crate::config::{Config, database_url, missing_url};
use crate::database::{Database, Purpose, with_store};
use crate::{exit, output};

/// Advice for tables that belong to another application, or to a newer version.
const SCHEMA_ADVICE: &str = "use the version that created these tables, or a newer one; if they belong to another application, \
    choose another schema with --schema NAME";
const FILE_ADVICE: &str = "use the version that created these tables, or a newer one; if they belong to another application, \
    choose another file with --database sqlite:FILE";
const RETRY_ADVICE: &str =
    "fix the cause, then run the command again; an interrupted migration is safe to repeat";

pub(crate) async fn run(args: &MigrateArgs) -> Result<u8, CommandError> {
    if let Some(kind) = &args.print {
        output::raw(script(kind, &args.store)?.as_bytes());
        return Ok(exit::OK);
    }
    let load = |path: &PathBuf| Config::load(path, args.broker.as_deref(), args.database.as_deref());
    let configs = args.config.iter().map(load).collect::<Result<Vec<_>, _>>()?;
    let all: Vec<_> = configs.iter().collect();
    check_distinct(&all)?;
    let database = common(&all, "database", |config| database_url(args.database.as_deref(), config))?;
    let mut store = args.store.clone();
    store.schema = common(&all, "schema", |config| Ok(args.store.with_config(config).schema))?;
    let brokers = sources::brokers(args.broker.as_deref(), &all)?;
    let has_broker_tables = broker::migrate(args, brokers.current()).await?;
    let Some(url) = database else {
        if !has_broker_tables {
            return Err(missing_url("database"));
        }
        sources::skip(&configs, "no database URL is given");
        return Ok(exit::OK);
    };
    let advice = if DatabaseKind::of(&url)? == DatabaseKind::Sqlite { FILE_ADVICE } else { SCHEMA_ADVICE };
    let opened = Database::connect(Purpose::Migrate, &url, &store).await?;
    let database = opened.map_err(|error| failed(error, "the database", advice))?;
    let done = async {
        migrate(&database, args.store.table_prefix.as_deref().unwrap_or_default(), advice).await?;
        sources::declare(&database, brokers, configs).await
    }
    .await;
    database.close().await;
    done
}

/// Returns a setting on which the files must agree. Without a file, the options and the environment give it.
fn common<T: PartialEq>(
    configs: &[&Config],
    key: &str,
    value: impl Fn(Option<&Config>) -> Result<Option<T>, CommandError>,
) -> Result<Option<T>, CommandError> {
    if configs.is_empty() { value(None) } else { shared(configs, key, |config| value(Some(config))) }
}

fn script(kind: &str, store: &StoreArgs) -> Result<String, CommandError> {
    if kind == broker::PRODUCT {
        return broker::script(store);
    }
    match DatabaseKind::of(&format!("{kind}:"))? {
        #[cfg(feature = "postgres")]
        DatabaseKind::Postgres => Ok(store.postgres(Purpose::Migrate)?.migration_sql()),
        #[cfg(feature = "mysql")]
        DatabaseKind::MySql => Ok(store.mysql(Purpose::Migrate)?.migration_sql()),
        #[cfg(feature = "sqlite")]
        DatabaseKind::Sqlite => Ok(store.sqlite(Purpose::Migrate)?.migration_sql()),
        other => Err(CommandError::NotCompiled(vec![other.name()])),
    }
}

async fn migrate(database: &Database, prefix: &str, advice: &'static str) -> Result<(), CommandError> {
    let backend = database.backend();
    let schema = backend.schema_name().await.map_err(|error| failed(error, "the database", RETRY_ADVICE))?;
    let location = match backend.facts().kind {
        DatabaseKind::Postgres => format!("the schema {schema}"),
        DatabaseKind::MySql => format!("the database {schema}"),
        _ => backend.address(),
    };
    let failed = |error| failed(error, &location, advice);
    let version = async || {
        let version = read_version(database, &schema, &format!("{prefix}inbox_schema_versions")).await;
        version.map_err(CommandError::context_or("failed to read the schema version", advice))
    };
    let migrated = async {
        // The migration's error comes first, because it names the privileges that are missing.
        let before = version().await;
        with_store!(database, |store| store.migrate().await).map_err(failed)?;
        Ok::<_, CommandError>((before?, version().await?))
    };
    let (before, after) = wait::with_notice(migrated, async || backend.lock_holders().await).await?;
    let checked = async {
        with_store!(database, |store| {
            store.check().await?;
            store.outbox().check().await
        })
    };
    report_check(checked.await, &location)?;
    report(&location, prefix, before, after);
    Ok(())
}

/// The newest version in this table of migrations; 0 if it is empty, `None` if it is missing.
async fn read_version(database: &Database, schema: &str, table: &str) -> Result<Option<i32>, sqlx::Error> {
    let facts = database.backend().facts();
    let quoted = [schema, table].map(|name| facts.kind.quote(name)).join(".");
    let newest = AssertSqlSafe(format!("SELECT coalesce(max(version), 0) FROM {quoted}"));
    with_store!(database, |store| {
        // Behind a pooler, a statement's round trips stay on one server connection only in a transaction.
        let mut tx = store.pool().begin().await?;
        let exists: bool =
            sqlx::query_scalar(facts.has_table).bind(schema).bind(table).fetch_one(&mut *tx).await?;
        let version: Option<i32> =
            if exists { sqlx::query_scalar(newest).fetch_one(&mut *tx).await? } else { None };
        tx.rollback().await.map(|()| version)
    })
}

/// Applied versions are recorded, so a migration does not recreate what was dropped later. The check finds that.
fn report_check(checked: Result<(), StoreError>, location: &str) -> Result<(), CommandError> {
    const ADVICE: &str = "fix the cause named above, then run the command again";
    match checked {
        Ok(()) => Ok(()),
        Err(error) if error.fault() == Fault::Schema => {
            Err(CommandError::context_or(format!("the tables in {location} are unusable"), ADVICE)(error))
        }
        Err(error) => {
            output::err(format!(
                "consumers and relays will not start on this database: {}",
                describe(&error)
            ));
            Ok(())
        }
    }
}

/// Prints what the migration changed.
fn report(location: &str, prefix: &str, before: Option<i32>, after: Option<i32>) {
    let after = after.unwrap_or_default();
    output::out(match before {
        None => {
            format!("created the {prefix}inbox_ and {prefix}outbox_ tables in {location}, version {after}")
        }
        Some(0) => {
            format!("restored the rows of {prefix}inbox_schema_versions in {location}, version {after}")
        }
        Some(before) if before != after => {
            format!("upgraded the tables in {location} from version {before} to {after}")
        }
        Some(_) => format!("nothing to do: the tables in {location} are at version {after}"),
    });
}

fn failed(error: StoreError, location: &str, tables: &'static str) -> CommandError {
    let what = format!("failed to migrate {location}");
    let advice = if error.fault() == Fault::Schema { tables } else { RETRY_ADVICE };
    match error {
        // The store's own message names settings that the CLI does not have.
        error if error.fault() == Fault::Schema && error.source().is_some() => CommandError::failed(
            format!("{what}: a table name is already in use, or the tables were altered"),
            advice,
        ),
        error => CommandError::context_or(what, advice)(error),
    }
}
