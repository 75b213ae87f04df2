//! Failing messages on every broker: process crashes, thousands of mixed failures, and missing destinations.

mod fatal;
mod mixed;
mod nowhere;
mod place;
mod remove;
mod table;

use std::time::Duration;

use aftercommit_conformance::trial::{Absent, Trial};
use aftercommit_integration_tests::products::{ALL, Product};

use crate::support::{TestResult, trial};

/// Thousands of messages take long on a slow machine. Stalls are detected by shorter timeouts.
const DEADLINE: Duration = Duration::from_secs(1800);

pub(crate) fn trials() -> Vec<Trial> {
    let trials = ALL.into_iter().flat_map(|product| {
        let mut missing_tier = on(product, "without_a_tier_the_original_stays", nowhere::tier);
        if product == Product::SqlQueue {
            let reason = "failed messages wait in the source".into();
            missing_tier = missing_tier.without(Absent { what: "retry tiers".into(), reason });
        }
        [
            on(product, "a_message_that_ends_its_process_is_parked_alone", fatal::with_id),
            on(product, "a_message_that_ends_its_process_is_parked_without_an_id", fatal::without_id),
            on(product, "thousands_of_every_kind_are_all_accounted_for", mixed::accounted_for),
            on(product, "each_class_goes_its_way", table::each_class),
            on(product, "without_a_place_for_letters_the_original_stays", nowhere::letters),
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
