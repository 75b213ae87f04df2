//! A short `cargo xtask soak --outage`: a database outage of seconds under load, on every broker. Needs the shared
//! servers running and PostgreSQL installed.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::trial::Trial;
use aftercommit_core::BoxError;
use aftercommit_integration_tests::outage::{Plan, run};
use aftercommit_integration_tests::products::{ALL, Product};
use futures_util::future::BoxFuture;

const DEADLINE: Duration = Duration::from_secs(900);

pub(crate) fn trials() -> Vec<Trial> {
    ALL.into_iter().map(of).collect()
}

fn of(product: Product) -> Trial {
    let body = move || -> BoxFuture<'static, Result<(), BoxError>> {
        let plan = Plan { product, downtime: Duration::ZERO, program: env!("CARGO_BIN_EXE_soak").into() };
        Box::pin(async move {
            run(plan).await;
            Ok(())
        })
    };
    let name = "consumption_pauses_without_an_attempt_and_goes_on_by_itself";
    Trial::new(name, DEADLINE, Arc::new(body)).under(product.name())
}
