//! Failing messages on every broker: process crashes, thousands of mixed failures, and missing destinations.

mod fatal;
mod mixed;
mod nowhere;
mod place;
mod remove;
mod table;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::trial::Trial;
use aftercommit_core::BoxError;
use aftercommit_integration_tests::products::{ALL, Product};
use futures_util::future::BoxFuture;

type Done = Result<(), BoxError>;

/// Thousands of messages take long on a slow machine. Stalls are detected by shorter timeouts.
const DEADLINE: Duration = Duration::from_secs(1800);

pub(crate) fn trials() -> Vec<Trial> {
    let trials = ALL.into_iter().flat_map(|product| {
        [
            trial(product, "a_message_that_ends_its_process_is_parked_alone", fatal::with_id),
            trial(product, "a_message_that_ends_its_process_is_parked_without_an_id", fatal::without_id),
            trial(product, "thousands_of_every_kind_are_all_accounted_for", mixed::accounted_for),
            trial(product, "each_class_goes_its_way", table::each_class),
            trial(product, "without_a_place_for_letters_the_original_stays", nowhere::letters),
            trial(product, "without_a_tier_the_original_stays", nowhere::tier),
        ]
    });
    trials.collect()
}

fn trial<F: Future<Output = Done> + Send + 'static>(
    product: Product,
    name: &str,
    run: fn(Product) -> F,
) -> Trial {
    let body = move || -> BoxFuture<'static, Done> { Box::pin(run(product)) };
    Trial::new(name, DEADLINE, Arc::new(body)).under(product.name())
}
