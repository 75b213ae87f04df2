//! Groups a batch's deliveries into jobs, one per message id and event type.

use aftercommit_core::{Delivery, MessageId, Redelivered};
use foldhash::{HashMap, HashMapExt as _};

use super::context::Context;
use super::generated_id::random_id;
use super::identify::{for_handler, identify};
use crate::batch_members::ambiguity;
use crate::convert::convert;
use crate::failures::StoredRow;
use crate::job::{Job, PreparedBatch};

/// Takes the next message of a lane that is about to commit. It is taken that late so that a slow handler delays no other key.
pub(super) fn begin_ahead(lane: usize, context: &Context) -> Option<PreparedBatch> {
    // The others need the connection before their claim.
    let select = |it: &Delivery| it.redelivered == Redelivered::No && StoredRow::of(it).is_none();
    let delivery = context.dispatch.update(|scheduler, now| scheduler.take_ahead(lane, select, now))?;
    Some(begin(vec![delivery], context))
}

/// Resolves the ids of a batch, merges deliveries of the same id and type into one job, and registers the ids.
pub(super) fn begin(deliveries: Vec<Delivery>, context: &Context) -> PreparedBatch {
    let Context { settings, consumer, dispatch, .. } = context;
    let mut batch = PreparedBatch { jobs: Vec::with_capacity(deliveries.len()), ..PreparedBatch::default() };
    let mut known: HashMap<MessageId, usize> = HashMap::with_capacity(deliveries.len());
    for delivery in deliveries {
        if delivery.is_lost() {
            batch.lost += 1;
            continue;
        }
        let converted = convert(&delivery, settings, consumer);
        let (id, generated_key) = match identify(&delivery, &converted, settings) {
            Ok(ids) => ids,
            Err(error) => {
                let job = random_id().map(|id| Job::new(id, converted.message, delivery));
                batch.jobs.extend(job.map(|job| Job { id_error: Some(error), ..job }));
                continue;
            }
        };
        let message = for_handler(converted.message, (&id, generated_key.is_some()), settings, consumer);
        let first = *known.entry(id.clone()).or_insert(batch.jobs.len());
        let is_copy = |job: &&mut Job| job.id == id && job.message.event_type == message.event_type;
        if let Some(job) = batch.jobs.iter_mut().skip(first).find(is_copy) {
            job.deliveries.push(delivery);
            continue;
        }
        let conversion_error = ambiguity(&delivery).map(str::to_owned).or(converted.error);
        batch.generated_ids += usize::from(generated_key.is_some());
        batch.jobs.push(Job { generated_key, conversion_error, ..Job::new(id, message, delivery) });
    }
    dispatch.lock().begin(&mut batch);
    batch
}
