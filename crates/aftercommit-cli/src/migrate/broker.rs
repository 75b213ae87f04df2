//! The tables of a broker in PostgreSQL.

pub(super) use aftercommit::core::driver::handover::BROKER as PRODUCT;
use aftercommit::driver::product_of;
use aftercommit_diagnostics::command::CommandError;

use crate::args::{MigrateArgs, StoreArgs};

/// Returns whether the broker has tables.
pub(super) async fn migrate(args: &MigrateArgs, url: Option<&str>) -> Result<bool, CommandError> {
    match url.filter(|url| product_of(url).is_ok_and(|product| product.name == PRODUCT)) {
        Some(url) => create_tables(url).await.map(|()| true),
        None if args.broker.is_some() && args.config.is_empty() => Err(CommandError::Usage(
            "only a broker in PostgreSQL has tables; omit --broker, or pass the --config files whose queues to declare"
                .to_owned(),
        )),
        None => Ok(false),
    }
}

#[cfg(feature = "pgqueue")]
async fn create_tables(url: &str) -> Result<(), CommandError> {
    use aftercommit::Broker as _;
    use aftercommit::pgqueue::{Config, PgQueue};

    let queue = PgQueue::connect(Config::new(url)?)
        .await
        .map_err(CommandError::context("failed to connect to the broker"))?;
    let has_created = queue.migrate().await.map_err(CommandError::context("failed to migrate the broker"))?;
    let outcome = if has_created { "created" } else { "nothing to do: found" };
    crate::output::out(format!("{outcome} the aftercommit_queue tables of {}", queue.identity()));
    Ok(())
}

#[cfg(feature = "pgqueue")]
pub(super) fn script(store: &StoreArgs) -> Result<String, CommandError> {
    if store.table_prefix.is_some() {
        return Err(CommandError::Usage("the broker's tables take no prefix; use --schema".to_owned()));
    }
    Ok(aftercommit::pgqueue::migration_sql(store.schema.as_deref())?)
}

#[cfg(not(feature = "pgqueue"))]
async fn create_tables(_: &str) -> Result<(), CommandError> {
    Err(CommandError::NotCompiled(vec![PRODUCT]))
}

#[cfg(not(feature = "pgqueue"))]
pub(super) fn script(_: &StoreArgs) -> Result<String, CommandError> {
    Err(CommandError::NotCompiled(vec![PRODUCT]))
}
