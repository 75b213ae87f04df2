//! Groups a batch's deliveries into jobs, one per message id.

use aftercommit_core::{ConsumerName, Delivery, MessageId};
use foldhash::{HashMap, HashMapExt as _};

use super::generated_id::random_id;
use super::identify::{for_handler, identify};
use super::job::{Job, PreparedBatch};
use crate::batch_members::ambiguity;
use crate::consumer::settings::Settings;
use crate::convert::convert;

/// A batch whose ids are registered as in flight.
pub(crate) struct Begun {
    pub(super) batch: PreparedBatch,
    pub(super) ids: Vec<MessageId>,
}

/// Resolves the ids of a batch, and merges deliveries of the same id into one job.
pub(crate) fn prepare(
    deliveries: Vec<Delivery>,
    settings: &Settings,
    consumer: &ConsumerName,
) -> PreparedBatch {
    let mut batch = PreparedBatch { jobs: Vec::with_capacity(deliveries.len()), ..PreparedBatch::default() };
    let mut known: HashMap<MessageId, usize> = HashMap::with_capacity(deliveries.len());
    for delivery in deliveries {
        if delivery.is_lost() {
            batch.lost += 1;
            continue;
        }
        let (converted, key) = (convert(&delivery, settings, consumer), delivery.ordering_key().cloned());
        let (id, generated_key) = match identify(&delivery, &converted, settings) {
            Ok(ids) => ids,
            Err(error) => {
                let (message, deliveries) = (converted.message, vec![delivery]);
                let id_error = Some(error);
                batch.jobs.extend(random_id().map(|id| Job {
                    id,
                    message,
                    key,
                    deliveries,
                    generated_key: None,
                    has_effect: false,
                    id_error,
                    conversion_error: None,
                }));
                continue;
            }
        };
        let index = *known.entry(id.clone()).or_insert(batch.jobs.len());
        if let Some(job) = batch.jobs.get_mut(index) {
            job.deliveries.push(delivery);
            continue;
        }
        let message = for_handler(converted.message, (&id, generated_key.is_some()), settings, consumer);
        let conversion_error = ambiguity(&delivery).map(str::to_owned).or(converted.error);
        batch.generated_ids += usize::from(generated_key.is_some());
        batch.jobs.push(Job {
            id,
            message,
            key,
            deliveries: vec![delivery],
            generated_key,
            has_effect: false,
            id_error: None,
            conversion_error,
        });
    }
    batch
}
