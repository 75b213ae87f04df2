//! Lease mode.

use std::time::Duration;

use aftercommit_core::{ConsumerName, MessageId, StoreError};
use aftercommit_inbox::driver::LeaseStore;
use aftercommit_inbox::driver::lease::{
    Acquisition, LeaseKey, LeaseState, Lookup, LookupRequest, NotHeld, PastCall,
};
use aftercommit_inbox::driver::store::CLAIM_LOCK_TIMEOUT;
use async_trait::async_trait;

use crate::connection::Connection;
use crate::engine::Engine;
use crate::error::{Executed, claim_error};
use crate::rows::{LeaseRow, MessageKey};
use crate::session::ModelSession;
use crate::store::ModelStore;

/// A message and a token.
type Holder = (MessageKey, Option<String>);

fn holder(key: &LeaseKey) -> Holder {
    ((key.consumer.clone(), key.id.clone()), Some(key.token.clone()))
}

/// Sorted, so that acquisitions cannot deadlock.
fn available(db: &Engine, wanted: &[Holder]) -> Vec<Holder> {
    let mut available = wanted.to_vec();
    available.retain(|(key, _)| {
        let has_ended = |lease: &LeaseRow| lease.expires_at <= db.now() && !lease.is_unverified();
        !db.records.contains(key) && db.leases.get(key).is_none_or(has_ended)
    });
    available.sort();
    available
}

fn acquire(db: &mut Engine, (key, token): &Holder, duration: Duration) -> Executed {
    let (acquired_at, expires_at) = (db.now(), db.after(duration));
    let (attempts, taken_from, is_prepared) = match db.leases.lock(key)? {
        Some(lease) if lease.expires_at > acquired_at => return Ok(()),
        Some(lease) => (lease.attempts + 1, lease.token, lease.is_prepared),
        None => (1, None, false),
    };
    db.leases.put(
        key,
        LeaseRow { attempts, token: token.clone(), taken_from, is_prepared, acquired_at, expires_at },
    )
}

fn status(db: &Engine, (key, token): &Holder) -> Acquisition {
    match db.leases.get(key) {
        _ if db.records.contains(key) => Acquisition::Done,
        Some(lease) if lease.token == *token => Acquisition::Granted {
            attempt: lease.attempts,
            taken_from: lease.taken_from.clone(),
            has_bare_key: false,
        },
        Some(lease) if lease.is_unverified() && lease.expires_at <= db.now() => Acquisition::Unverified,
        lease => Acquisition::InFlight {
            remaining: lease.map_or(Duration::ZERO, |lease| db.until(lease.expires_at)),
        },
    }
}

fn release(db: &mut Engine, (key, token): &Holder, after: Duration) -> Executed<bool> {
    let end = db.after(after);
    db.leases.update_if(
        key,
        |lease| lease.token == *token,
        |lease| (lease.token, lease.expires_at) = (None, end),
    )
}

fn complete(db: &mut Engine, holder @ (key, token): &Holder) -> Executed<Result<(), NotHeld>> {
    let first = db.leases.delete_if(key, |lease| lease.token == *token && lease.attempts == 1)?;
    if first.is_some() || release(db, holder, Duration::ZERO)? {
        return Ok(Ok(()));
    }
    Ok(Err(db
        .leases
        .get(key)
        .and_then(|lease| lease.token.clone())
        .map_or(NotHeld::NoLease, NotHeld::HeldBy)))
}

#[async_trait]
impl LeaseStore for ModelStore {
    async fn acquire_leases(
        &self,
        session: &mut ModelSession,
        keys: &[&LeaseKey],
        duration: Duration,
    ) -> Result<Vec<Acquisition>, StoreError> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let (wanted, mut snapshot) = (Vec::from_iter(keys.iter().copied().map(holder)), None);
        let statements = move |db: &mut Engine| {
            db.transaction.lock_timeout = Some(CLAIM_LOCK_TIMEOUT);
            // The INSERT does not see an inbox record that is committed while it waits.
            for holder in snapshot.get_or_insert_with(|| available(db, &wanted)) {
                acquire(db, holder, duration)?;
            }
            Ok(wanted.iter().map(|holder| status(db, holder)).collect())
        };
        session.autocommit("acquiring leases", statements).await.map_err(claim_error)
    }

    async fn renew_lease(&self, key: &LeaseKey, duration: Duration) -> Result<bool, StoreError> {
        let (key, token) = holder(key);
        let renew = move |db: &mut Engine| {
            let end = db.after(duration);
            db.leases.update_if(&key, |lease| lease.token == token, |lease| lease.expires_at = end)
        };
        self.autocommit("renewing a lease", renew).await
    }

    async fn release_lease(
        &self,
        session: &mut ModelSession,
        key: &LeaseKey,
        after: Duration,
    ) -> Result<bool, StoreError> {
        let holder = holder(key);
        session.autocommit("releasing a lease", move |db| release(db, &holder, after)).await
    }

    async fn mark_prepared(
        &self,
        db: &mut Connection,
        key: &LeaseKey,
    ) -> Result<Result<bool, NotHeld>, StoreError> {
        let (key, token) = holder(key);
        let mark = move |db: &mut Engine| {
            let Some(lease) = db.leases.lock(&key)? else { return Ok(Err(NotHeld::NoLease)) };
            if lease.token != token {
                return Ok(Err(lease.token.map_or(NotHeld::NoLease, NotHeld::HeldBy)));
            }
            db.leases.update(&key, |lease| lease.is_prepared = true)?;
            Ok(Ok(!lease.is_prepared))
        };
        db.run("marking a message as prepared", mark).await
    }

    async fn complete_lease(
        &self,
        db: &mut Connection,
        key: &LeaseKey,
    ) -> Result<Result<(), NotHeld>, StoreError> {
        let holder = holder(key);
        let completed = db.run("completing a lease", move |db| complete(db, &holder)).await?;
        if self.writes_on_completion && completed.is_ok() {
            db.write(key.id.as_str()).await?;
        }
        Ok(completed)
    }

    async fn complete_leases(&self, db: &mut Connection, keys: &[&LeaseKey]) -> Result<bool, StoreError> {
        for key in keys {
            if self.complete_lease(db, key).await?.is_err() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn look_up(
        &self,
        session: &mut ModelSession,
        request: &LookupRequest<'_>,
    ) -> Result<Lookup, StoreError> {
        let keys = Vec::from_iter(request.ids.iter().map(|&id| (request.consumer.clone(), id.clone())));
        let holders = Vec::from_iter(request.leases.iter().copied().map(holder));
        let look_up = move |db: &mut Engine| {
            let mut lookup = Lookup::default();
            lookup.server_run = db.restarts.to_string();
            for key @ (_, id) in &keys {
                lookup.records.extend(db.records.get(key).map(|row| (id.clone(), row.record.clone())));
                let state = |lease: &LeaseRow| {
                    if lease.expires_at > db.now() { LeaseState::Live } else { LeaseState::Ended }
                };
                lookup.leases.extend(db.leases.get(key).map(|lease| (id.clone(), state(lease))));
            }
            for holder in &holders {
                if db.records.contains(&holder.0) {
                    // A lease that was taken over stays.
                    let _ = complete(db, holder)?;
                }
            }
            Ok(lookup)
        };
        let name = if request.is_durable { "syncing verified records" } else { "looking up records" };
        session.autocommit(name, look_up).await
    }

    async fn record_call(
        &self,
        session: &mut ModelSession,
        consumer: &ConsumerName,
        ids: &[&MessageId],
        call: &PastCall,
    ) -> Result<(), StoreError> {
        let keys = Vec::from_iter(ids.iter().map(|&id| (consumer.clone(), id.clone())));
        let PastCall { wait, unverified_token: token } = call.clone();
        let record = move |db: &mut Engine| {
            let expires_at = db.after(wait);
            let new = LeaseRow {
                attempts: 1,
                token: token.clone(),
                taken_from: None,
                is_prepared: false,
                acquired_at: db.now(),
                expires_at,
            };
            let change = |lease: &mut LeaseRow| {
                if token.is_some() {
                    lease.token.clone_from(&token);
                    lease.expires_at = expires_at;
                } else if lease.token.is_none() {
                    lease.expires_at = lease.expires_at.max(expires_at);
                }
            };
            keys.iter().try_for_each(|key| db.leases.upsert(key, new.clone(), change))
        };
        session.autocommit("recording a call", record).await
    }
}
