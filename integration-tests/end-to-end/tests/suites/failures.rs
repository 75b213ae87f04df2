//! Failing messages on every broker: process crashes, thousands of mixed failures, and missing destinations.

mod classes;
mod crashing;
mod missing_destination;
mod mixed;
mod operator;

use std::time::Duration;

use aftercommit_conformance::trial::{Absent, Trial};
use aftercommit_end_to_end::products::{ALL, Product};

use crate::support::{TestResult, trial};

/// Thousands of messages take long on a slow machine. Stalls are detected by shorter timeouts.
const DEADLINE: Duration = Duration::from_secs(1800);

pub(crate) fn trials() -> Vec<Trial> {
    let trials = ALL.into_iter().flat_map(|product| {
        let mut missing_tier =
            on(product, "missing_retry_tier_keeps_the_original", missing_destination::tier);
        if product == Product::SqlQueue {
            let reason = "failed messages wait in the source".into();
            missing_tier = missing_tier.without(Absent { what: "retry tiers".into(), reason });
        }
        [
            on(product, "crashing_message_is_dead_lettered_alone", crashing::with_id),
            on(product, "crashing_message_without_an_id_is_dead_lettered_alone", crashing::without_id),
            on(product, "thousands_of_every_kind_are_all_accounted_for", mixed::accounted_for),
            on(product, "each_failure_class_follows_its_retry_policy", classes::each_class),
            on(
                product,
                "missing_dead_letter_destination_keeps_the_original",
                missing_destination::dead_letters,
            ),
            missing_tier,
        ]
    });
    trials.collect()
}

fn on<F: Future<Output = TestResult> + Send + 'static>(
    product: Product,
    name: &str,
    run: fn(Product) -> F,
) -> Trial {
    trial(name, DEADLINE, move || run(product)).under(product.name())
}
