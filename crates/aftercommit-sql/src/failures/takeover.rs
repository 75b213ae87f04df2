//! Ends the leases of instances whose process has ended. A key's owner is an instance's token, followed by `@` and the id of its
//! [lock](crate::liveness) if that is held.

use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_inbox::driver::failures::{LeaseRequest, Scope};

use super::keys::{has_key, in_scope, key_ids};
use crate::executor::{Database, Dialect, Durability, list};
use crate::liveness::{Liveness, LockId};

const CALL: &str = "taking over the keys of an instance that has ended";

/// Returns the request with the owner as it is to be stored.
pub(super) async fn with_lock(
    db: &dyn Database,
    liveness: &Liveness,
    request: &LeaseRequest,
) -> LeaseRequest {
    let mut request = request.clone();
    let sets_owner = request.limits.keys > 0 || request.renew;
    if sets_owner && let Some(lock) = liveness.own(db).await {
        request.owner = format!("{}@{lock}", request.owner);
    }
    request
}

/// The condition that a key belongs to the instance of this stored owner, with or without a lock.
pub(super) fn is_owned_by(dialect: &Dialect, owner: &str) -> String {
    let token = owner.split('@').next().unwrap_or(owner);
    let with_lock = format!("{token}@");
    format!(
        "substr(owner, 1, {}) IN ({}, {})",
        with_lock.len(),
        (dialect.text)(token),
        (dialect.text)(&with_lock)
    )
}

/// Returns whether it has made a key due. The key keeps its owner, so that its next lease counts as a takeover.
pub(super) async fn release_abandoned(
    db: &dyn Database,
    liveness: &Liveness,
    scope: &Scope,
    max_lease: Duration,
) -> Result<bool, StoreError> {
    let dialect @ Dialect { clock, for_update_skip_locked, .. } = db.dialect();
    let leased = format!(
        "FROM {{failure_keys}} {} WHERE {} AND due_at > {} AND due_at <= {} AND owner IS NOT NULL",
        dialect.using("by_due"),
        in_scope(dialect, scope),
        clock.now,
        clock.after(max_lease),
    );
    let owners = db.select(CALL, &format!("SELECT DISTINCT owner {leased}")).await?;
    let with_lock = |owner| Some((owner, LockId::parse(str::split_once(owner, '@')?.1)?));
    let owners: Vec<(&str, LockId)> =
        owners.iter().filter_map(|row| row.text(0)).filter_map(with_lock).collect();
    let ended = liveness.ended(db, owners.iter().map(|(_, lock)| *lock).collect()).await?;
    if ended.is_empty() {
        return Ok(false);
    }
    let ended = owners.iter().filter(|(_, lock)| ended.contains(lock));
    let has_ended = format!("owner IN ({})", list(ended.map(|(owner, _)| (dialect.text)(owner))));
    let keys = key_ids(&db.select(CALL, &format!("SELECT key_id {leased} AND {has_ended}")).await?);
    let by_key = dialect.using("PRIMARY");
    let lock = format!(
        "SELECT key_id FROM {{failure_keys}} {by_key} WHERE {} AND {has_ended} {for_update_skip_locked}",
        has_key(&keys)
    );
    let mut db = db.executor().await?;
    let locked = key_ids(&db.write(CALL, &lock, &[]).await?);
    let update =
        format!("UPDATE {{failure_keys}} {by_key} SET due_at = {} WHERE {}", clock.now, has_key(&locked));
    db.write(CALL, &update, &[]).await?;
    db.commit(CALL, Durability::Unsynced).await?;
    Ok(!locked.is_empty())
}
