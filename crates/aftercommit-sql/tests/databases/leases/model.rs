//! Seeded random histories of holders that renew, fail, stall, crash and complete, compared with a model.

use std::collections::BTreeSet;
use std::time::Duration;

use aftercommit_inbox::driver::Session;
use aftercommit_inbox::driver::lease::{Acquisition, LeaseKey, NotHeld};
use aftercommit_inbox::driver::retention::Prune;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio_util::sync::CancellationToken;

use crate::database::{Database, HOUR, Store, billing, granted, key};

on_each_database!(
    with_model [
        random_histories_follow_the_model,
    ],
);

const SEEDS: u64 = 12;
const STEPS: usize = 60;

/// Time passes in these steps, so that the test's own duration does not affect the result.
const TICK: Duration = Duration::from_mins(20);

/// One message.
#[derive(Default)]
struct Model {
    is_done: bool,
    attempts: u32,
    holder: Option<LeaseKey>,
    /// Until another attempt may start.
    remaining: Duration,
    /// Every token that was granted. A stalled holder is one that acts long after its grant.
    granted: Vec<LeaseKey>,
    effects: Vec<String>,
    seen: BTreeSet<&'static str>,
}

async fn random_histories_follow_the_model<S: Store>(db: &Database<S>) {
    let (mut effects, mut seen) = (Vec::new(), BTreeSet::new());
    for seed in 0..SEEDS {
        let (mut model, mut rng) = (Model::default(), StdRng::seed_from_u64(seed));
        let mut session = db.store.open().await.unwrap();
        for step in 0..STEPS {
            let context = format!("seed {seed}, step {step}");
            // Mostly the latest holder, otherwise a stalled one.
            let age = rng.random_range(0..3_usize);
            let actor = model.granted.iter().rev().nth(age).or(model.granted.last()).cloned();
            match (rng.random_range(0..12), actor) {
                (0..3, _) | (_, None) => model.acquire(db, key(&seed.to_string()), &context).await,
                (3..6, _) => {
                    let time = TICK * rng.random_range(1..=3);
                    db.pass(time).await;
                    model.remaining = model.remaining.saturating_sub(time);
                }
                (6, Some(actor)) => {
                    let renewed = db.store.renew_lease(&actor, HOUR).await.unwrap();
                    assert_eq!(renewed, model.extend(&actor, HOUR), "{context}");
                }
                (7, Some(actor)) => {
                    let after = TICK * rng.random_range(0..2);
                    let released = db.store.release_lease(&mut session, &actor, after).await.unwrap();
                    assert_eq!(released, model.extend(&actor, after), "{context}");
                    model.holder.take_if(|_| released);
                }
                (8, Some(actor)) => {
                    // A crash just before COMMIT.
                    assert_eq!(db.prepare(&mut session, &actor).await, model.completion(&actor), "{context}");
                    session.discard();
                    session = db.store.open().await.unwrap();
                }
                (9..11, Some(actor)) => {
                    let expected = model.completion(&actor);
                    assert_eq!(db.complete(&mut session, &actor).await, expected, "{context}");
                    if expected == Some(Ok(())) {
                        (model.is_done, model.holder) = (true, None);
                        model.effects.push(actor.token);
                    }
                }
                _ => model.prune(db).await,
            }
        }
        effects.append(&mut model.effects);
        seen.append(&mut model.seen);
    }
    effects.sort();
    assert_eq!(db.sandbox.effects().await.unwrap(), effects);
    let all = ["done", "expired completion", "fenced", "first", "in flight", "pruned", "retry", "takeover"];
    assert_eq!(seen, all.into(), "the histories do not cover every case");
}

impl Model {
    async fn acquire<S: Store>(&mut self, db: &Database<S>, key: LeaseKey, context: &str) {
        let found = db.acquire(&key).await;
        if self.is_done {
            assert_eq!(found, Acquisition::Done, "{context}");
            self.seen.insert("done");
        } else if self.remaining.is_zero() {
            self.attempts += 1;
            assert_eq!(found, granted(self.attempts, self.holder.as_ref()), "{context}");
            self.seen.insert(match (&self.holder, self.attempts) {
                (Some(_), _) => "takeover",
                (None, 1) => "first",
                (None, _) => "retry",
            });
            (self.holder, self.remaining) = (Some(key.clone()), HOUR);
            self.granted.push(key);
        } else {
            let is_right = matches!(found, Acquisition::InFlight { remaining } if remaining.abs_diff(self.remaining) < TICK / 2);
            assert!(is_right, "{context}: {found:?} with {:?} remaining", self.remaining);
            self.seen.insert("in flight");
        }
    }

    fn extend(&mut self, actor: &LeaseKey, time: Duration) -> bool {
        let holds = self.holder.as_ref() == Some(actor);
        if holds {
            self.remaining = time;
        }
        holds
    }

    fn completion(&mut self, actor: &LeaseKey) -> Option<Result<(), NotHeld>> {
        let result = match &self.holder {
            _ if self.is_done => return None,
            Some(holder) if holder == actor => {
                self.seen.extend(self.remaining.is_zero().then_some("expired completion"));
                Ok(())
            }
            Some(holder) => {
                self.seen.insert("fenced");
                Err(NotHeld::HeldBy(holder.token.clone()))
            }
            None => Err(NotHeld::NoLease),
        };
        Some(result)
    }

    /// Prunes every record. A message that is not done keeps its lease and its attempts.
    async fn prune<S: Store>(&mut self, db: &Database<S>) {
        let everything = Prune::new(billing(), time::OffsetDateTime::now_utc() + 24 * HOUR);
        everything.run(&db.store, &CancellationToken::new(), |_| {}).await.unwrap();
        if std::mem::take(&mut self.is_done) {
            (self.attempts, self.remaining) = (0, Duration::ZERO);
            self.seen.insert("pruned");
        }
    }
}
