//! Behaviour specific to each database, and the mutation tests of the store and outbox suites.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

#[macro_use]
mod database;

mod auto_replays;
mod breaker_readiness;
mod broker_reports;
mod claims;
mod consumers;
mod counters;
mod deduplicator;
mod deployments;
mod duplicates;
mod edits;
mod event_routing;
mod functions;
mod harness;
mod inference;
mod leases;
mod limited_relays;
mod migrations;
mod mutations;
mod mysql;
mod mysql_login;
mod operators;
mod outbox_order;
mod outbox_sql;
mod oversized_events;
mod postgres;
mod producer;
mod producer_store;
mod progress;
mod reconfiguration;
mod relay_polls;
mod relay_readiness;
mod repairs;
mod repeated;
mod retention;
mod reused_ids;
mod roles;
mod routes;
mod scheduled;
mod sea_orm_handlers;
mod searches;
mod semisync;
mod sequences;
mod shared_completions;
mod shared_pool;
mod sqlite;
mod sqlite_files;
mod sqlite_transactions;
mod stored_failures;
mod takeover;
mod triage;
mod unmigrated;
mod upgrade;
mod wake_ups;
mod wrapped_errors;

use test_support::sql as sandbox;
