//! A short `cargo xtask soak --outage`: a database outage of seconds under load, on every broker. Needs the shared
//! servers running and PostgreSQL installed.

use std::time::Duration;

use aftercommit_conformance::trial::Trial;
use aftercommit_end_to_end::products::{ALL, Product};
use aftercommit_end_to_end::soak_process::run;

use crate::support::{TestResult, trial};

const DEADLINE: Duration = Duration::from_secs(900);

pub(crate) fn trials() -> Vec<Trial> {
    let name = "consumption_pauses_and_resumes_without_spending_an_attempt";
    ALL.map(|product| trial(name, DEADLINE, move || short_outage(product)).under(product.name())).into()
}

async fn short_outage(product: Product) -> TestResult {
    let args = format!("--outage --database-only --downtime 0 --product {}", product.name());
    run(env!("CARGO_BIN_EXE_soak"), &args).await;
    Ok(())
}
