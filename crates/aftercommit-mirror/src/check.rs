//! What a mirror requires of its table, and what it warns of.

use aftercommit::Subscription;
use aftercommit::core::StoreError;
use aftercommit::core::driver::inert;
use aftercommit::inbox::driver::Session as _;
use aftercommit_diagnostics::command;
use aftercommit_diagnostics::command::CommandError;

use super::error::MirrorError;
use super::event::{Event, Field};
use super::records::Scope;
use super::table::Table;
use super::translate::KEEP_NULL;
use super::{Mirror, MirrorStore};

pub(super) async fn describe<S: MirrorStore>(
    db: &mut S::Connection,
    mirror: &Mirror,
) -> Result<Table, MirrorError> {
    let table = S::describe(db, &mirror.table).await?;
    if table.key().next().is_none() || table.key().any(|column| column.is_generated) {
        return Err(MirrorError::Mismatch(format!(
            "{} needs the original's primary key, in columns that are not generated",
            table.quoted
        )));
    }
    Ok(table)
}

/// Fails if the table cannot be mirrored.
pub(crate) async fn check<S: MirrorStore>(store: &S, mirror: &Mirror) -> Result<Table, CommandError> {
    let what = format!("cannot mirror {}", mirror.table);
    let failed = |error: StoreError| CommandError::context(&what)(error);
    let mut session = store.open().await.map_err(failed)?;
    session.begin().await.map_err(failed)?;
    let checked = async {
        let table = describe::<S>(session.connection(), mirror).await?;
        let dependencies = S::dependencies(session.connection(), &table).await?;
        if let Some(trigger) = dependencies.trigger {
            command::warn(format!(
                "warning: {} differs from its original if the trigger {trigger} changes its rows; if so, drop the trigger",
                table.quoted
            ));
        }
        if dependencies.has_deferrable_key {
            command::warn(format!(
                "warning: the primary key of {} is deferrable; if the original's is too, an update of several keys loses rows, so \
                 run `aftercommit mirror check`",
                table.quoted
            ));
        }
        match dependencies.cascading {
            // Tables are mirrored independently, so a parent's delete can arrive after the rows of its successor.
            Some(name) => Err(MirrorError::Mismatch(format!(
                "its foreign key {name} could change rows that the original has; remove the ON DELETE and ON UPDATE \
                 actions"
            ))),
            None => Ok(table),
        }
    };
    let checked = checked.await;
    session.rollback().await.map_err(failed)?;
    checked.map_err(|error| {
        let fault = if let MirrorError::Database(error) = &error { store.classify(error) } else { None };
        match fault {
            Some(fault) => failed(StoreError::new(fault, error.to_string())),
            None => CommandError::Usage(format!("{what}: {error}")),
        }
    })
}

/// Finds a mirror's records.
pub(crate) async fn scope<S: MirrorStore>(
    store: &S,
    subscription: &Subscription,
) -> Result<Scope, CommandError> {
    let table = store
        .records_table()
        .await
        .map_err(CommandError::context("failed to find the table inbox_mirror"))?;
    Ok(Scope { table, consumer: subscription.consumer.clone(), source: subscription.source.clone() })
}

/// Warns of what the connector's converter may have lost, which no event shows.
pub(super) fn converter_warning(mirror: &Mirror, event: &Event) -> Option<String> {
    if event.after.iter().any(|field| field.schema.is_none()) {
        return Some(format!(
            "the events of {} have no schema, so a change of a decimal's scale would go unnoticed; in the connector, set \
             value.converter.schemas.enable=true and value.converter.replace.null.with.default=false",
            mirror.table
        ));
    }
    if mirror.connector_keeps_null {
        return None;
    }
    let has_default = |field: &Field| field.schema.as_ref().is_some_and(|it| it.null_default.is_some());
    let field = event.after.iter().find(|it| has_default(it) && mirror.column_name(&it.name).is_some())?;
    Some(format!(
        "the mirror of {} pauses when the field {} has its default value, which Kafka Connect also writes in place of NULL; {KEEP_NULL}",
        mirror.table,
        inert(&field.name)
    ))
}
