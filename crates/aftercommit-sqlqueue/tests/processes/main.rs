//! Real processes that share one file and are killed, frozen or contending; and full or read-only disks. The processes
//! are this binary, in the roles of [`roles`].
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod disks;
mod fixture;
mod roles;
mod shared;

use std::process::ExitCode;
use std::time::Duration;

use aftercommit_conformance::trial;
use aftercommit_core::BoxError;
use futures_util::future::LocalBoxFuture;
use libtest_mimic::Trial;

const DEADLINE: Duration = Duration::from_secs(600);

type TestResult = Result<(), BoxError>;

fn main() -> ExitCode {
    if let Some(role) = std::env::var_os(roles::ROLE) {
        roles::run_role(&role.to_string_lossy(), &std::env::args().skip(1).collect::<Vec<_>>());
        return ExitCode::SUCCESS;
    }
    let trials = [
        trial("consumer_killed_with_deliveries_in_flight_applies_each_once", || Box::pin(shared::killed())),
        trial("killed_producers_and_consumers_lose_no_confirmed_message", || {
            Box::pin(shared::killed_anywhere())
        }),
        trial("consumer_frozen_between_commit_and_ack_applies_once", || Box::pin(shared::frozen())),
        trial("acker_frozen_past_its_lease_is_lost", || Box::pin(shared::lost())),
        trial("two_consumers_apply_5000_messages_once_under_lock_contention", || {
            Box::pin(shared::lock_contention())
        }),
        trial("concurrent_processes_create_one_file", || Box::pin(shared::concurrent_creation())),
        trial("full_disk_is_reported_and_confirmed_messages_are_kept", || Box::pin(disks::full())),
        trial("read_only_disk_is_reported", || Box::pin(disks::read_only())),
    ];
    libtest_mimic::run(&libtest_mimic::Arguments::from_args(), trials.into()).exit_code()
}

fn trial(name: &str, body: fn() -> LocalBoxFuture<'static, TestResult>) -> Trial {
    let run = move || {
        let ended = trial::runtime()?.block_on(async { tokio::time::timeout(DEADLINE, body()).await });
        ended.map_err(|_| format!("timed out after {DEADLINE:?}"))?.map_err(|error| error.to_string().into())
    };
    Trial::test(name, run)
}
