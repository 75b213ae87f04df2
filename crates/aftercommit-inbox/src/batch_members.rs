//! Dead-letters the [batch members](BatchMember) that cannot be told from an applied one.
//!
//! A source numbers the identical members that it receives, but a redelivered copy has lost its number, and another instance counts
//! from 1 again. So the inbox gets extra records for the members that have identical ones, or whose batch may be divided:
//!
//! - A *reservation* gives a numbered position to one record of a batch. Another record that gets the same number is ambiguous.
//!   The copies of each delivery attempt reserve their position too.
//! - A *receipt* tells that record from the others when it is read again, as after an offset reset.
//! - A *marker* states that a position is shared. Every redelivery or duplicate with that position is then ambiguous.
//! - An *acknowledgement* states that the broker will not redeliver the member with a position. Another record with it is ambiguous,
//!   even if no instance received the original, as when the broker responds to the poll of an instance that has stopped.
//!
//! The first three are written before a handler runs, so they survive a crash, and two members never meet under one id in a lane or
//! among the stored failures.

pub(crate) mod acknowledgements;

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aftercommit_core::driver::identity::batch_member::{BatchMember, Identical};
use aftercommit_core::driver::identity::position;
use aftercommit_core::{BoxFuture, ConsumerName, Delivery, IdSource, MessageId, Redelivered, Redelivery};
use sha2::{Digest as _, Sha256};
use tokio_util::sync::CancellationToken;

use crate::job::{Job, Verdict};
use crate::lane::connection::Connection;
use crate::lane::context::Context;
use crate::lane::transaction::claim;
use crate::metrics::outcome::Outcome;
use crate::settings::Settings;
use crate::settle::action::Action;
use crate::store::erased::{AnySession, AnyStore};
use crate::store::{Fault, StoreError};

const CAUSE: &str = "the message cannot be told from an identical member of its producer's batch, so it may already be applied; \
    replay it if its effect is missing, and have the producer set a message id";

/// How long a duplicate waits for the instance that committed its position to record the acknowledgement.
const RECHECK: Duration = Duration::from_secs(2);

/// The context of a delivery that is to be dead-lettered. It is not stored, so a replay is handled.
struct Ambiguous;

/// What the consumer remembers about a record while the client holds it.
#[derive(Default)]
struct State {
    /// The finding on receipt.
    is_ambiguous: OnceLock<bool>,
    /// Whether no instance had received the record before.
    is_first_receipt: AtomicBool,
    /// Whether it was found to be a duplicate, and released to check again.
    was_deferred: AtomicBool,
}

fn state(member: &BatchMember) -> Arc<State> {
    member.consumer_state()
}

/// Returns the reason if the delivery must be dead-lettered.
pub(crate) fn ambiguity(delivery: &Delivery) -> Option<&'static str> {
    delivery.context::<Ambiguous>().map(|_| CAUSE)
}

/// Other ids do not depend on the position.
fn member<'a>(delivery: &'a Delivery, settings: &Settings) -> Option<&'a BatchMember> {
    delivery.context().filter(|_| match settings.ids.source {
        IdSource::Native => position::is_substituted(&delivery.message),
        IdSource::Position => true,
        _ => false,
    })
}

fn into_ambiguous(mut delivery: Delivery) -> Delivery {
    if let Some(unique) = delivery.context().map(|member: &BatchMember| member.unique_position.clone()) {
        position::replace(Arc::make_mut(&mut delivery.message), &unique);
    }
    delivery.with_context(Ambiguous)
}

/// Inboxes store this form, so it must not change.
fn record_id(kind: &str, position: &str) -> Result<MessageId, StoreError> {
    MessageId::new(format!("batch-{kind}:{}", hex::encode(&Sha256::digest(position)[..16]))).map_err(
        |error| StoreError::new(Fault::Refused, "invalid id for a batch member's record").with_source(error),
    )
}

fn acknowledgement_id(member: &BatchMember) -> Result<MessageId, StoreError> {
    record_id("acknowledgement", &format!("{} {}", member.shared_position, member.batch))
}

/// Returns those of these records that exist.
async fn find<'a>(
    session: &mut dyn AnySession,
    consumer: &ConsumerName,
    ids: BTreeSet<&'a MessageId>,
) -> Result<BTreeSet<&'a MessageId>, StoreError> {
    if ids.is_empty() {
        return Ok(ids);
    }
    let found = session.has_records(consumer, &Vec::from_iter(ids.iter().copied())).await?;
    Ok(ids.into_iter().zip(found).filter_map(|(id, is_found)| is_found.then_some(id)).collect())
}

/// A member with the ids of its records.
struct Received {
    member: BatchMember,
    marker: MessageId,
    receipt: MessageId,
    /// That of the producer's record with this position.
    original: MessageId,
    reservation: MessageId,
    acknowledgement: MessageId,
    /// Whether an earlier delivery of the same check wants that reservation, as after a reconnect.
    is_second: bool,
}

impl Received {
    fn new(member: &BatchMember, delivery: &Delivery) -> Result<Self, StoreError> {
        let position = delivery.message.origin.position.as_deref().unwrap_or_default();
        let reservation =
            |attempt: i32| record_id("reservation", &format!("{position} {} {attempt}", member.batch));
        Ok(Self {
            member: member.clone(),
            marker: record_id("marker", &member.shared_position)?,
            receipt: record_id("receipt", &member.unique_position)?,
            original: reservation(0)?,
            reservation: reservation(member.copy.unwrap_or(0))?,
            acknowledgement: acknowledgement_id(member)?,
            is_second: false,
        })
    }

    fn may_have_identical(&self) -> bool {
        self.member.identical != Identical::NotSeen
    }

    fn is_copy(&self) -> bool {
        self.member.copy.is_some()
    }

    /// Whether it cannot be the record that an acknowledgement is for.
    fn is_new(&self) -> bool {
        self.is_copy() || state(&self.member).is_first_receipt.load(Ordering::Relaxed)
    }

    /// Whether another record has its position, or `None` if the [evidence](Self::evidence) decides. `new` is sorted.
    fn collides(&self, new: &[MessageId]) -> Option<bool> {
        let [is_first, is_free, is_original_new] =
            [&self.receipt, &self.reservation, &self.original].map(|id| new.binary_search(id).is_ok());
        // A copy does not arrive together with its own original.
        let meets_other_original = self.is_copy() && is_original_new;
        let collides = !is_free || self.is_second || meets_other_original;
        // A free reservation does not show that a copy's original was not applied.
        let is_conclusive = collides || !self.is_copy();
        (self.may_have_identical() && is_first && is_conclusive).then_some(collides)
    }

    /// The records that show whether a redelivery or duplicate is ambiguous.
    fn evidence(&self) -> [&MessageId; 4] {
        [&self.marker, &self.acknowledgement, &self.original, &self.receipt]
    }

    fn is_marked(&self, found: &BTreeSet<&MessageId>) -> bool {
        let [is_shared, is_acknowledged, is_reserved, has_receipt] =
            self.evidence().map(|id| found.contains(id));
        let is_reserved_by_other = !self.is_copy() && is_reserved && !has_receipt;
        is_shared || is_reserved_by_other || (self.is_new() && is_acknowledged)
    }
}

/// Writes the members' records in one transaction, and returns those that are new, sorted.
async fn write(
    session: &mut dyn AnySession,
    consumer: &ConsumerName,
    members: &[Received],
) -> Result<Vec<MessageId>, StoreError> {
    let mut ids = BTreeSet::from_iter(
        members.iter().filter(|it| it.may_have_identical()).flat_map(|it| [&it.receipt, &it.reservation]),
    );
    ids.extend(members.iter().filter(|it| it.member.identical == Identical::Seen).map(|it| &it.marker));
    while !ids.is_empty() {
        let claimed = claim(session, consumer, &Vec::from_iter(ids.iter().copied())).await?;
        let new = Vec::from_iter(
            ids.iter().zip(claimed).filter(|(_, is_new)| *is_new).map(|(id, _)| (*id).clone()),
        );
        let count = ids.len();
        let colliding = members.iter().filter(|it| it.collides(&new).unwrap_or(false));
        ids.extend(colliding.map(|it| &it.marker));
        // A receipt must not commit without the marker of its collision.
        if ids.len() == count && !new.is_empty() {
            return session.prove_and_commit(consumer, &Vec::from_iter(&new)).await.map(|()| new);
        }
        session.rollback().await?;
        if new.is_empty() {
            break;
        }
    }
    Ok(Vec::new())
}

/// Decides [`State::is_ambiguous`].
async fn check_received(
    session: &mut dyn AnySession,
    consumer: &ConsumerName,
    members: &[Received],
) -> Result<(), StoreError> {
    let new = write(session, consumer, members).await?;
    let evidence = BTreeSet::from_iter(
        members.iter().filter(|it| it.collides(&new).is_none()).flat_map(Received::evidence),
    );
    let found = find(session, consumer, evidence).await?;
    for it in members {
        let state = state(&it.member);
        state.is_first_receipt.fetch_or(new.binary_search(&it.receipt).is_ok(), Ordering::Relaxed);
        state.is_ambiguous.get_or_init(|| it.collides(&new).unwrap_or_else(|| it.is_marked(&found)));
    }
    Ok(())
}

/// What to do with a duplicate.
#[derive(Clone, Copy)]
enum Finding {
    Skip,
    Ambiguous,
    Release(Redelivery),
}

/// It covers a member that was received alone or before the evidence.
async fn check_duplicates(
    session: &mut dyn AnySession,
    consumer: &ConsumerName,
    members: &[(&BatchMember, &Delivery)],
) -> Result<Vec<Finding>, StoreError> {
    let members = members
        .iter()
        .map(|(member, delivery)| Received::new(member, delivery))
        .collect::<Result<Vec<_>, _>>()?;
    let evidence = BTreeSet::from_iter(members.iter().flat_map(Received::evidence));
    let found = find(session, consumer, evidence).await?;
    let finding = |it: &Received| {
        if it.is_marked(&found) {
            return Finding::Ambiguous;
        }
        if !it.may_have_identical() || !it.is_new() {
            return Finding::Skip;
        }
        let was_deferred = state(&it.member).was_deferred.swap(true, Ordering::Relaxed);
        if was_deferred { Finding::Skip } else { Finding::Release(Redelivery::After(RECHECK)) }
    };
    Ok(members.iter().map(finding).collect())
}

type Check = dyn Fn(Vec<Received>) -> BoxFuture<'static, Result<(), StoreError>> + Send + Sync;

/// Checks deliveries on receipt, on a connection of its own.
pub(crate) struct Receipts(Box<Check>);

impl Receipts {
    pub(crate) fn new(store: Arc<dyn AnyStore>, consumer: ConsumerName, stop: CancellationToken) -> Self {
        Self(Box::new(move |members| {
            let store = Arc::clone(&store);
            let consumer = consumer.clone();
            let stop = stop.clone();
            Box::pin(async move {
                let stopped = || StoreError::new(Fault::Unavailable, "the consumer is stopping");
                let mut session = stop.run_until_cancelled(store.open()).await.ok_or_else(stopped)??;
                check_received(&mut *session, &consumer, &members).await.inspect_err(|_| session.discard())
            })
        }))
    }

    /// Marks the ambiguous deliveries. Not cancel safe.
    pub(crate) async fn check(
        &self,
        deliveries: &mut Vec<Delivery>,
        settings: &Settings,
    ) -> Result<(), StoreError> {
        let mut unchecked = Vec::<Received>::new();
        for delivery in &*deliveries {
            let Some(member) = member(delivery, settings) else { continue };
            let is_plain = member.identical == Identical::NotSeen && delivery.redelivered == Redelivered::No;
            if !is_plain && state(member).is_ambiguous.get().is_none() {
                let it = Received::new(member, delivery)?;
                let is_second = unchecked.iter().any(|other| {
                    other.may_have_identical()
                        && other.reservation == it.reservation
                        && other.receipt != it.receipt
                });
                unchecked.push(Received { is_second, ..it });
            }
        }
        if !unchecked.is_empty() {
            (self.0)(unchecked).await?;
        }
        let is_ambiguous = |delivery: &Delivery| {
            member(delivery, settings).is_some_and(|member| state(member).is_ambiguous.get() == Some(&true))
        };
        if deliveries.iter().any(is_ambiguous) {
            let mark = |delivery| if is_ambiguous(&delivery) { into_ambiguous(delivery) } else { delivery };
            *deliveries = std::mem::take(deliveries).into_iter().map(mark).collect();
        }
        Ok(())
    }
}

/// Takes the duplicates out of their jobs that are to be dead-lettered or checked again.
pub(crate) async fn remove_ambiguous(
    connection: &mut Connection,
    context: &Context,
    decided: &mut [(Job, Verdict)],
) {
    let Context { settings, dispatch, settler, metrics, .. } = context;
    let duplicates = decided.iter().flat_map(|(job, verdict)| {
        job.deliveries.iter().skip(match verdict {
            Verdict::Duplicate => 0,
            Verdict::Applied | Verdict::Rejected | Verdict::HandlerDuplicate => 1,
            _ => usize::MAX,
        })
    });
    let (ids, members): (Vec<_>, Vec<_>) = duplicates
        .filter_map(|delivery| Some((delivery.id(), (member(delivery, settings)?, delivery))))
        .unzip();
    if members.is_empty() {
        return;
    }
    let findings = connection
        .call(&members, |session, consumer, members| Box::pin(check_duplicates(session, consumer, members)))
        .await
        .unwrap_or_else(|| vec![Finding::Release(Redelivery::Now); ids.len()]);
    let findings = HashMap::<_, _>::from_iter(ids.into_iter().zip(findings));
    let mut ambiguous = Vec::new();
    let mut released = Vec::new();
    for (job, _) in decided {
        for delivery in std::mem::take(&mut job.deliveries) {
            match findings.get(&delivery.id()) {
                None | Some(Finding::Skip) => job.deliveries.push(delivery),
                Some(Finding::Ambiguous) => ambiguous.push(into_ambiguous(delivery)),
                Some(Finding::Release(when)) => {
                    metrics.outcome(Outcome::InFlight);
                    released.push((delivery, Action::Release(*when)));
                }
            }
        }
    }
    dispatch.put_back(ambiguous);
    settler.submit(released);
}
