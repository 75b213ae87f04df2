//! Writes the changes of distinct rows with set-based statements, all or none.

use aftercommit::core::driver::dead_letter::readable;
use aftercommit_diagnostics::describe;
use aftercommit_mapping::MAX_QUOTED;
use smol_str::SmolStr;

use super::change::{Cell, Change, Row};
use super::error::MirrorError;
use super::table::Table;
use super::target::{Rows, Savepoint, Target};

pub(super) async fn write<S: Target>(
    store: &S,
    db: &mut S::Connection,
    table: &Table,
    changes: &[&Change],
) -> Result<(), MirrorError> {
    let Some(first) = changes.first() else { return Ok(()) };
    S::savepoint(db, Savepoint::Set).await?;
    let error = match run::<S>(db, table, changes).await {
        Ok(()) => return Ok(S::savepoint(db, Savepoint::Release).await?),
        Err(MirrorError::Database(error)) if store.classify(&error).is_some() => return Err(error.into()),
        Err(error) => error,
    };
    S::savepoint(db, Savepoint::RollBack).await?;
    // Only the error of a single change is reported.
    let row = format!("the row ({}) of {}", readable(&first.key.join(", "), MAX_QUOTED), table.quoted);
    Err(match error {
        MirrorError::Database(error) if S::is_conflict(&error) => MirrorError::Conflict(format!(
            "{row} conflicts with another: {}; if later events do not resolve that, drop the constraint or correct the other row",
            describe(&error)
        )),
        MirrorError::Conflict(cause) => MirrorError::Conflict(format!("{row} {cause}")),
        cause => MirrorError::Mismatch(format!(
            "failed to write {row}: {cause}; the mirror resumes once the table accepts it"
        )),
    })
}

pub(super) async fn delete_all<S: Target>(db: &mut S::Connection, table: &Table) -> Result<(), MirrorError> {
    S::savepoint(db, Savepoint::Set).await?;
    match S::delete_all(db, table).await {
        Ok(()) => Ok(S::savepoint(db, Savepoint::Release).await?),
        Err(error) if S::is_conflict(&error) => {
            S::savepoint(db, Savepoint::RollBack).await?;
            Err(MirrorError::Mismatch(format!(
                "failed to truncate {}: {}; the mirror resumes once that foreign key or its rows are gone",
                table.quoted,
                describe(&error)
            )))
        }
        Err(error) => Err(error.into()),
    }
}

async fn run<S: Target>(
    db: &mut S::Connection,
    table: &Table,
    changes: &[&Change],
) -> Result<(), MirrorError> {
    let keys = deleted_keys(table, changes)?;
    if !keys.values.is_empty() {
        S::delete(db, table, &keys).await?;
    }
    for (example, rows) in group(table, changes)? {
        let omitted =
            table.columns.iter().find(|it| it.is_required && !example.cells.contains_key(&*it.name));
        let if_missing = match (example.unchanged().next(), omitted) {
            (None, None) => {
                S::upsert(db, table, &rows).await?;
                continue;
            }
            (Some(column), _) => MirrorError::Conflict(format!(
                "is missing, and its event omits the unchanged large value of {column}; copy the row from the original, or \
                 have the connector take a snapshot of it"
            )),
            (_, Some(column)) => MirrorError::Mismatch(format!(
                "the event has no field for the required column {}; drop the column or its NOT NULL, or give it a default",
                column.quoted
            )),
        };
        if !S::update(db, table, &rows).await? {
            return Err(if_missing);
        }
    }
    Ok(())
}

fn deleted_keys<'a>(table: &'a Table, changes: &[&'a Change]) -> Result<Rows<'a>, MirrorError> {
    let columns = Vec::from_iter(table.key());
    if changes.iter().any(|change| change.key.len() != columns.len()) {
        return Err(MirrorError::Mismatch("the primary key has changed since it was deferred".to_owned()));
    }
    let keys = changes.iter().filter(|change| change.deletes).map(|change| &change.key);
    Ok(Rows { columns, values: keys.map(|key| key.iter().map(|it| Some(it.as_str())).collect()).collect() })
}

/// Groups the rows that have the same columns. Each group comes with its first row.
fn group<'a>(table: &'a Table, changes: &[&'a Change]) -> Result<Vec<(&'a Row, Rows<'a>)>, MirrorError> {
    let written = |row: &'a Row| {
        row.cells.iter().filter_map(|(name, cell)| match cell {
            Cell::Value(value) => Some((name, value.as_deref())),
            Cell::Unchanged => None,
        })
    };
    let column = |(name, _): (&SmolStr, _)| {
        table.column(name).ok_or_else(|| {
            MirrorError::Mismatch(format!(
                "the column {name} is gone; name it in the config file's `exclude` or `rename`"
            ))
        })
    };
    let mut groups: Vec<(&Row, Rows<'_>)> = Vec::new();
    for row in changes.iter().filter_map(|change| change.row.as_ref()) {
        let is_alike =
            |other: &Row| other.cells.keys().eq(row.cells.keys()) && other.unchanged().eq(row.unchanged());
        let values = written(row).map(|(_, value)| value).collect();
        if let Some((_, rows)) = groups.iter_mut().find(|(first, _)| is_alike(first)) {
            rows.values.push(values);
        } else {
            let columns = written(row).map(column).collect::<Result<_, _>>()?;
            groups.push((row, Rows { columns, values: vec![values] }));
        }
    }
    Ok(groups)
}
