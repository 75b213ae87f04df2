//! Runs the examples as a reader does: as processes, on each broker.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

#[cfg(feature = "servers")]
mod checkout;
mod process;
mod scenarios;
#[cfg(feature = "servers")]
mod servers;
#[cfg(feature = "servers")]
mod standalone;

use process::Project;

#[test]
fn inventory_and_batch_reserve_each_order_once() {
    scenarios::reservations(&Project::on_queue_file());
}

#[test]
fn router_dead_letters_messages_that_it_cannot_handle() {
    scenarios::router(&Project::on_queue_file());
}

#[test]
fn each_order_is_charged_once_although_responses_are_lost() {
    scenarios::payments(&Project::on_queue_file());
}

#[test]
fn shop_applies_each_order_and_cancellation_once_and_in_order() {
    scenarios::shop(&Project::on_queue_file());
    scenarios::shop(&Project::new("memory:"));
}

#[test]
fn getting_started_ships_each_order_once() {
    scenarios::getting_started(&Project::on_queue_file());
}

#[test]
fn concurrent_copies_of_a_webhook_have_one_effect() {
    let project = Project::on_queue_file();
    scenarios::send_webhooks(&mut project.command("webhook", &[]), project.folder.path());
}

#[test]
fn publishing_before_the_consumer_has_started_fails_with_advice() {
    scenarios::publishing_first(&Project::on_queue_file());
}

#[test]
fn unknown_scheme_is_named() {
    let error = Project::new("amqq://localhost").run("inventory", &[]).unwrap_err();
    assert!(error.contains("unsupported broker URL scheme \"amqq\""), "{error}");
}

#[cfg(not(feature = "servers"))]
#[test]
fn server_features_are_enabled() {
    panic!("this build lacks the server features: run `cargo xtask test -p aftercommit-examples`");
}
