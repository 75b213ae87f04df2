//! Lease mode.

use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_inbox::driver::LeaseStore;
use aftercommit_inbox::driver::lease::{Acquisition, LeaseKey, NotHeld};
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
        !db.records.contains(key) && db.leases.get(key).is_none_or(|lease| lease.expires_at <= db.now())
    });
    available.sort();
    available
}

fn acquire(db: &mut Engine, (key, token): &Holder, duration: Duration) -> Executed {
    let (acquired_at, expires_at) = (db.now(), db.after(duration));
    let (attempts, taken_from) = match db.leases.lock(key)? {
        Some(lease) if lease.expires_at > acquired_at => return Ok(()),
        Some(lease) => (lease.attempts + 1, lease.token),
        None => (1, None),
    };
    db.leases.put(key, LeaseRow { attempts, token: token.clone(), taken_from, acquired_at, expires_at })
}

fn status(db: &Engine, (key, token): &Holder) -> Acquisition {
    match db.leases.get(key) {
        _ if db.records.contains(key) => Acquisition::Done,
        Some(lease) if lease.token == *token => Acquisition::Granted {
            attempt: lease.attempts,
            taken_from: lease.taken_from.clone(),
            has_bare_key: false,
        },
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

    async fn verify_records(
        &self,
        session: &mut ModelSession,
        keys: &[&LeaseKey],
    ) -> Result<Vec<bool>, StoreError> {
        let holders = Vec::from_iter(keys.iter().copied().map(holder));
        let verify = move |db: &mut Engine| {
            let mut found = Vec::new();
            for holder in &holders {
                let is_recorded = db.records.contains(&holder.0);
                if is_recorded {
                    // A lease that was taken over stays.
                    let _ = complete(db, holder)?;
                }
                found.push(is_recorded);
            }
            Ok(found)
        };
        session.autocommit("syncing verified records", verify).await
    }

    async fn sync_records(&self, session: &mut ModelSession) -> Result<(), StoreError> {
        session.autocommit("syncing verified records", |_| Ok(())).await
    }

    async fn replace_token(
        &self,
        session: &mut ModelSession,
        key: &LeaseKey,
        token: &str,
        duration: Duration,
    ) -> Result<(), StoreError> {
        let (key, former) = holder(key);
        let token = Some(token.to_owned());
        let replace = move |db: &mut Engine| {
            let end = db.after(duration);
            let change = |lease: &mut LeaseRow| {
                lease.token.clone_from(&token);
                lease.expires_at = end;
            };
            db.leases.update_if(&key, |lease| lease.token == former, change).map(drop)
        };
        session.autocommit("replacing a lease's token", replace).await
    }
}
