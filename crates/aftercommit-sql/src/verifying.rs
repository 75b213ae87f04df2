//! The SQL of verified consumers, for every database.

use aftercommit_core::{ConsumerName, MessageId, StoreError};
use aftercommit_inbox::driver::lease::{LeaseState, Lookup, LookupRequest, PastCall, UNVERIFIED};
use aftercommit_inbox::driver::store::InboxRecord;

use crate::durability::own_write;
use crate::executor::{Dialect, Durability, Executor, Row, list, or_null};
use crate::lease::complete_all;

pub(crate) const CALL: &str = "looking up the application's inbox records";

/// The first column of a lookup's rows. The others are the run or a message id, a record's event type, and whether a lease is live.
pub(crate) const SERVER_RUN: i64 = 0;
pub(crate) const RECORD: i64 = 1;
pub(crate) const LEASE: i64 = 2;

/// A condition on a row of the leases, which is never NULL.
pub(crate) fn is_unverified() -> String {
    format!("coalesce(token, '') LIKE '%{UNVERIFIED}'")
}

/// The records are read in the transaction of the durable write, so that no crash in between can undo one unnoticed.
pub(crate) async fn look_up(
    db: &mut dyn Executor,
    request: &LookupRequest<'_>,
) -> Result<Lookup, StoreError> {
    if request.leases.is_empty()
        && let Some(rows) = db.look_up_prepared(request).await?
    {
        return Ok(decode(&rows));
    }
    let dialect = db.dialect();
    let query = lookup_query(dialect, request);
    if !request.is_durable {
        return Ok(decode(&db.read(CALL, &query).await?));
    }
    let lookup = decode(&db.write(CALL, &format!("{query}; {}", own_write()), &[]).await?);
    let completed =
        Vec::from_iter(request.leases.iter().copied().filter(|key| lookup.records.contains_key(&key.id)));
    if !completed.is_empty() {
        db.write(CALL, &complete_all(dialect, &completed), &[]).await?;
    }
    db.commit(CALL, Durability::Full).await?;
    Ok(lookup)
}

fn lookup_query(dialect: &Dialect, request: &LookupRequest<'_>) -> String {
    let server_run = format!("SELECT {SERVER_RUN}, {}", dialect.server_run);
    if request.ids.is_empty() {
        return server_run;
    }
    let messages = dialect.of_messages(request.consumer, &request.ids);
    format!(
        "{server_run}; SELECT {RECORD}, message_id, event_type FROM {{messages}} WHERE {messages} AND {} IS NOT NULL; \
         SELECT {LEASE}, message_id, NULL, expires_at > {} FROM {{leases}} WHERE {messages}",
        dialect.record(),
        dialect.clock.now
    )
}

fn decode(rows: &[Row]) -> Lookup {
    let mut lookup = Lookup::default();
    for row in rows {
        match (row.int(0), MessageId::new(row.string(1))) {
            (Some(SERVER_RUN), _) => lookup.server_run = row.string(1),
            (Some(RECORD), Ok(id)) => {
                drop(lookup.records.insert(id.clone(), InboxRecord::new(id, row.text(2))))
            }
            (Some(LEASE), Ok(id)) => {
                lookup.leases.insert(id, if row.is_true(3) { LeaseState::Live } else { LeaseState::Ended });
            }
            _ => {}
        }
    }
    lookup
}

pub(crate) async fn record_call(
    db: &mut dyn Executor,
    consumer: &ConsumerName,
    ids: &[&MessageId],
    call: &PastCall,
) -> Result<(), StoreError> {
    let dialect = db.dialect();
    let consumer = (dialect.text)(consumer.as_str());
    let token = or_null(call.unverified_token.as_deref().map(dialect.text));
    let end = dialect.clock.after(call.wait);
    let rows =
        ids.iter().map(|id| format!("({consumer}, {}, {token}, {end}, false)", (dialect.text)(id.as_str())));
    let changes = if call.unverified_token.is_some() {
        format!("token = {token}, expires_at = {end}")
    } else {
        format!(
            "expires_at = CASE WHEN {{leases}}.token IS NULL AND {{leases}}.expires_at < {end} THEN {end} ELSE {{leases}}.expires_at END"
        )
    };
    let sql = format!(
        "INSERT INTO {{leases}} (consumer_name, message_id, token, expires_at, has_bare_key) VALUES {} {} {changes}",
        list(rows),
        dialect.on_duplicate("consumer_name, message_id")
    );
    db.autocommit("recording a call without an inbox record", &sql, Durability::Full).await.map(drop)
}
