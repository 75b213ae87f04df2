//! The `migrate` command.

mod wait;

use std::error::Error;

use aftercommit::inbox::{Fault, InboxStore as _, StoreError};
#[cfg(feature = "postgres")]
use aftercommit::outbox::OutboxStore as _;
use aftercommit_diagnostics::describe;

use crate::args::MigrateArgs;
use crate::error::CliError;
use crate::{exit, output};

/// Advice for tables that belong to another application, or to a newer version.
#[cfg(feature = "postgres")]
const SCHEMA_ADVICE: &str = "use the version that created these tables, or a newer one; if they belong to another application, \
    choose another schema with --schema NAME";
#[cfg(feature = "sqlite")]
const FILE_ADVICE: &str = "use the version that created these tables, or a newer one; if they belong to another application, \
    choose another file with --database sqlite:FILE";
const RETRY_ADVICE: &str = "fix the cause, then run the command again; a migration is atomic";

pub(crate) async fn run(args: &MigrateArgs) -> Result<u8, CliError> {
    let url = args.database()?;
    if url.starts_with("sqlite:") {
        sqlite(args, &url).await?
    } else {
        postgres(args, &url).await?
    }
    Ok(exit::OK)
}

#[cfg(feature = "postgres")]
async fn postgres(args: &MigrateArgs, url: &str) -> Result<(), CliError> {
    use aftercommit::sql::PgInbox;
    use aftercommit::sql::sqlx::{self, AssertSqlSafe};

    let options = args.store.postgres()?.named_statements(false);
    let prefix = args.store.table_prefix.as_deref().unwrap_or_default();
    let unreachable = |error: StoreError| failed(error, "the database", SCHEMA_ADVICE);
    let store = PgInbox::connect_with(url, options).await.map_err(unreachable)?;
    let schema = store.schema().await.map_err(unreachable)?;
    let failed = |error: StoreError| failed(error, &format!("the schema {schema}"), SCHEMA_ADVICE);
    // The options have validated the prefix.
    let table = format!("\"{}\".\"{prefix}inbox_schema_versions\"", schema.replace('"', "\"\""));
    let versions = format!("SELECT max(version) FROM {table}");
    let version = async || -> Result<Option<i32>, sqlx::Error> {
        // Behind a pooler, a statement's round trips stay on one server connection only in a transaction.
        let mut tx = store.pool().begin().await?;
        if !sqlx::query_scalar("SELECT to_regclass($1) IS NOT NULL").bind(&table).fetch_one(&mut *tx).await? {
            return Ok(None);
        }
        sqlx::query_scalar(AssertSqlSafe(&*versions)).fetch_one(&mut *tx).await
    };
    let version_error = |error| version_error(error, SCHEMA_ADVICE);
    let migrated = async {
        let mut before =
            (version().await.map_err(version_error)?, store.pending_tables().await.map_err(failed)?);
        store.migrate().await.map_err(failed)?;
        let pending = store.pending_tables().await.map_err(failed)?;
        if !pending.is_empty() {
            let tables = pending.join(", ");
            output::err(format!(
                "this role is not allowed to create {tables}; to use lease mode, retention or failures in the database, migrate as the schema's owner"
            ));
            before.1.clear();
        }
        Ok::<_, CliError>((before, version().await.map_err(version_error)?))
    };
    let (before, after) = wait::with_notice(migrated, async || wait::holders(store.pool()).await).await?;
    let checked = async {
        store.check().await?;
        store.outbox().check().await
    };
    report_check(checked.await, &format!("the schema {schema}"))?;
    report(&format!("the schema {schema}"), prefix, before, after);
    Ok(())
}

#[cfg(feature = "sqlite")]
async fn sqlite(args: &MigrateArgs, url: &str) -> Result<(), CliError> {
    use aftercommit::sql::{SqliteInbox, sqlite_file};

    let options = args.store.sqlite()?;
    let path = sqlite_file(url)?;
    let location = path.display().to_string();
    let opened = SqliteInbox::open(&path, options).await;
    let store = opened.map_err(|error| failed(error, &location, FILE_ADVICE))?;
    let done = migrate_file(&store, &location, args.store.table_prefix.as_deref().unwrap_or_default()).await;
    // Closing the last connection removes the write-ahead log.
    store.pool().close().await;
    done
}

#[cfg(feature = "sqlite")]
async fn migrate_file(
    store: &aftercommit::sql::SqliteInbox,
    location: &str,
    prefix: &str,
) -> Result<(), CliError> {
    use aftercommit::sql::sqlx::{self, AssertSqlSafe};

    // The options have validated the prefix.
    let table = format!("{prefix}inbox_schema_versions");
    let version = async || -> Result<Option<i32>, sqlx::Error> {
        let exists = "SELECT count(*) FROM sqlite_master WHERE name = ?1";
        let tables: i64 = sqlx::query_scalar(exists).bind(&table).fetch_one(store.pool()).await?;
        if tables == 0 {
            return Ok(None);
        }
        sqlx::query_scalar(AssertSqlSafe(format!("SELECT max(version) FROM \"{table}\"")))
            .fetch_one(store.pool())
            .await
    };
    let version_error = |error| version_error(error, FILE_ADVICE);
    let migrated = async {
        let failed = |error| failed(error, location, FILE_ADVICE);
        let before = (version().await.map_err(version_error)?, store.pending_tables().await.map_err(failed)?);
        store.migrate().await.map_err(failed)?;
        Ok::<_, CliError>((before, version().await.map_err(version_error)?))
    };
    let holder =
        async || format!("another program has a transaction open in {location}; end that transaction");
    let (before, after) = wait::with_notice(migrated, holder).await?;
    report_check(store.check().await, location)?;
    report(location, prefix, before, after);
    Ok(())
}

/// Applied versions are recorded, so a migration does not recreate what was dropped later. The check finds that.
fn report_check(checked: Result<(), StoreError>, location: &str) -> Result<(), CliError> {
    const RESTORE: &str = "restore what was dropped or altered from a backup; or, if the data is not needed, drop all tables that \
        `migrate` creates, including inbox_schema_versions, and run it again";
    match checked {
        Ok(()) => Ok(()),
        Err(error) if error.fault() == Fault::Schema => {
            Err(CliError::context_or(format!("the tables in {location} are unusable"), RESTORE)(error))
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
fn report(location: &str, prefix: &str, (before, added): (Option<i32>, Vec<&str>), after: Option<i32>) {
    let (before, after, added) = (
        before.unwrap_or_default(),
        after.unwrap_or_default(),
        added.iter().map(|name| format!("{prefix}{name}")).collect::<Vec<_>>().join(", "),
    );
    if before == 0 {
        output::out(format!(
            "created {prefix}inbox_messages, {prefix}inbox_attempts, {prefix}inbox_sequences, {prefix}outbox_events and \
             {prefix}inbox_schema_versions in {location}, version {after}"
        ));
    } else if before != after {
        output::out(format!("upgraded the tables in {location} from version {before} to {after}"));
    } else if added.is_empty() {
        output::out(format!("nothing to do: the tables in {location} are at version {after}"));
    }
    if !added.is_empty() {
        output::out(format!("added {added} in {location}, version {after}"));
    }
}

fn failed(error: StoreError, location: &str, tables: &'static str) -> CliError {
    let what = format!("failed to migrate {location}");
    let advice = if error.fault() == Fault::Schema { tables } else { RETRY_ADVICE };
    match error {
        // The store's own message names settings that the CLI does not have.
        error if error.fault() == Fault::Schema && error.source().is_some() => CliError::failed(
            format!("{what}: a table name is already in use, or the tables were altered"),
            advice,
        ),
        error => CliError::context_or(what, advice)(error),
    }
}

fn version_error(error: aftercommit::sql::sqlx::Error, tables: &'static str) -> CliError {
    CliError::context_or("failed to read the schema version", tables)(error)
}

#[cfg(not(feature = "postgres"))]
async fn postgres(_: &MigrateArgs, _: &str) -> Result<(), CliError> {
    Err(CliError::NotCompiled(vec!["postgres"]))
}

#[cfg(not(feature = "sqlite"))]
async fn sqlite(_: &MigrateArgs, _: &str) -> Result<(), CliError> {
    Err(CliError::NotCompiled(vec!["sqlite"]))
}
