#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod wait;

#[cfg(any(feature = "postgres", feature = "sqlite"))]
use std::error::Error;

#[cfg(any(feature = "postgres", feature = "sqlite"))]
use aftercommit::inbox::{Fault, InboxStore as _, StoreError};
#[cfg(feature = "postgres")]
use aftercommit::outbox::OutboxStore as _;

use crate::args::MigrateArgs;
use crate::error::CliError;
use crate::exit;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
use crate::output;

/// What to do about tables that are not ours, or not as this program knows them.
#[cfg(feature = "postgres")]
const SCHEMA_ADVICE: &str = "run the program that made these tables, or a newer one; tables of somebody else: name another schema \
    with --schema NAME";
#[cfg(feature = "sqlite")]
const FILE_ADVICE: &str = "run the program that made these tables, or a newer one; tables of somebody else: name another file with \
    --database sqlite:FILE";
#[cfg(any(feature = "postgres", feature = "sqlite"))]
const RETRY_ADVICE: &str = "mend that, and run it again: a migration is done as a whole or not at all";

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

    let options = crate::database::postgres_options(args.schema.as_deref())?;
    let unreachable = |error: StoreError| failed(error, "the database", SCHEMA_ADVICE);
    let store = PgInbox::connect_with(url, options).await.map_err(unreachable)?;
    let schema = store.schema().await.map_err(unreachable)?;
    let failed = |error: StoreError| failed(error, &format!("the schema {schema}"), SCHEMA_ADVICE);
    let table = format!("\"{}\".inbox_schema_versions", schema.replace('"', "\"\""));
    let versions = format!("SELECT max(version) FROM {table}");
    let version = async || -> Result<Option<i32>, sqlx::Error> {
        if !sqlx::query_scalar("SELECT to_regclass($1) IS NOT NULL")
            .bind(&table)
            .fetch_one(store.pool())
            .await?
        {
            return Ok(None);
        }
        sqlx::query_scalar(AssertSqlSafe(&*versions)).fetch_one(store.pool()).await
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
                "this role may not create {tables}; for lease mode and retention, run it as the schema's owner"
            ));
            before.1.clear();
        }
        Ok::<_, CliError>((before, version().await.map_err(version_error)?))
    };
    let (before, after) = wait::with_notice(migrated, async || wait::holders(url).await).await?;
    let checked = async {
        store.check().await?;
        store.outbox().check().await
    };
    report_check(checked.await, &format!("the schema {schema}"))?;
    report(&format!("the schema {schema}"), before, after);
    Ok(())
}

#[cfg(feature = "sqlite")]
async fn sqlite(args: &MigrateArgs, url: &str) -> Result<(), CliError> {
    use aftercommit::sql::{SqliteInbox, SqliteInboxOptions, sqlite_file};

    if args.schema.is_some() {
        return Err(CliError::Usage("SQLite has no schemas: leave --schema out".to_owned()));
    }
    let path = sqlite_file(url)?;
    let location = path.display().to_string();
    let opened = SqliteInbox::open(&path, SqliteInboxOptions::default()).await;
    let store = opened.map_err(|error| failed(error, &location, FILE_ADVICE))?;
    let done = migrate_file(&store, &location).await;
    // The last one to leave takes the write-ahead log along.
    store.pool().close().await;
    done
}

#[cfg(feature = "sqlite")]
async fn migrate_file(store: &aftercommit::sql::SqliteInbox, location: &str) -> Result<(), CliError> {
    use aftercommit::sql::sqlx;

    let version = async || -> Result<Option<i32>, sqlx::Error> {
        let exists = "SELECT count(*) FROM sqlite_master WHERE name = 'inbox_schema_versions'";
        let tables: i64 = sqlx::query_scalar(exists).fetch_one(store.pool()).await?;
        if tables == 0 {
            return Ok(None);
        }
        sqlx::query_scalar("SELECT max(version) FROM inbox_schema_versions").fetch_one(store.pool()).await
    };
    let version_error = |error| version_error(error, FILE_ADVICE);
    let migrated = async {
        let failed = |error| failed(error, location, FILE_ADVICE);
        let before = (version().await.map_err(version_error)?, store.pending_tables().await.map_err(failed)?);
        store.migrate().await.map_err(failed)?;
        Ok::<_, CliError>((before, version().await.map_err(version_error)?))
    };
    let holder = async || format!("another program has a transaction open in {location}: end it there");
    let (before, after) = wait::with_notice(migrated, holder).await?;
    report_check(store.check().await, location)?;
    report(location, before, after);
    Ok(())
}

/// The versions are written down, so what somebody has dropped is not made again.
#[cfg(any(feature = "postgres", feature = "sqlite"))]
fn report_check(checked: Result<(), StoreError>, location: &str) -> Result<(), CliError> {
    const RESTORE: &str = "do what the error says. What was dropped or changed comes from a backup; or, if nothing in them is needed, drop all \
        tables that `migrate` makes, inbox_schema_versions among them, and run it again";
    match checked {
        Ok(()) => Ok(()),
        Err(error) if error.fault() == Fault::Schema => Err(CliError::context_or(
            format!("the tables in {location} cannot be used as they are"),
            RESTORE,
        )(error)),
        Err(error) => {
            output::err(format!(
                "consumers and relays will not start there: {}",
                aftercommit_diagnostics::describe(&error)
            ));
            Ok(())
        }
    }
}

/// Says what a migration did.
#[cfg(any(feature = "postgres", feature = "sqlite"))]
fn report(location: &str, (before, added): (Option<i32>, Vec<&str>), after: Option<i32>) {
    let (before, after, added) = (before.unwrap_or_default(), after.unwrap_or_default(), added.join(", "));
    if before == 0 {
        output::out(format!(
            "made inbox_messages, inbox_attempts, inbox_sequences, outbox_events and inbox_schema_versions in {location}, version {after}"
        ));
    } else if before != after {
        output::out(format!("brought the tables in {location} from version {before} to {after}"));
    } else if added.is_empty() {
        output::out(format!("nothing to do: the tables in {location} are of version {after}"));
    }
    if !added.is_empty() {
        output::out(format!("added {added} in {location}, version {after}"));
    }
}

#[cfg(any(feature = "postgres", feature = "sqlite"))]
fn failed(error: StoreError, location: &str, tables: &'static str) -> CliError {
    let what = format!("making the tables in {location}");
    let advice = if error.fault() == Fault::Schema { tables } else { RETRY_ADVICE };
    match error {
        // Its own text names settings that this command line does not have.
        error if error.fault() == Fault::Schema && error.source().is_some() => CliError::failed(
            format!("{what}: some of these names are taken, or the tables were changed by somebody else"),
            advice,
        ),
        error => CliError::context_or(what, advice)(error),
    }
}

#[cfg(any(feature = "postgres", feature = "sqlite"))]
fn version_error(error: aftercommit::sql::sqlx::Error, tables: &'static str) -> CliError {
    CliError::context_or("asking for the version of the tables", tables)(error)
}

#[cfg(not(all(feature = "postgres", feature = "sqlite")))]
fn missing(feature: &'static str) -> Result<(), CliError> {
    Err(CliError::NotCompiled(vec![feature]))
}

#[cfg(not(feature = "postgres"))]
async fn postgres(_: &MigrateArgs, _: &str) -> Result<(), CliError> {
    missing("postgres")
}

#[cfg(not(feature = "sqlite"))]
async fn sqlite(_: &MigrateArgs, _: &str) -> Result<(), CliError> {
    missing("sqlite")
}
