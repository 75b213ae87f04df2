//! The recurring events in `status`, and `status forget-recurring`.

use aftercommit::admin::driver::RecurringReport;
use aftercommit::admin::{Admin, Operation};
use aftercommit::core::driver::inert;
use aftercommit_diagnostics::command::CommandError;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::inbox::error::failed;
use crate::interrupt::unless_stopped;
use crate::table::{or_dash, print_table, printable, to_the_second};
use crate::{audit, exit, output};

pub(super) fn to_json(report: &RecurringReport) -> Value {
    let record = &report.record;
    json!({
        "name": record.name, "state": report.state().name(), "definition": record.definition,
        "lastRun": to_the_second(record.last_at), "nextRun": to_the_second(Some(record.next_at)),
    })
}

pub(super) fn print(all: &[RecurringReport]) {
    if all.is_empty() {
        return;
    }
    let row = |report: &RecurringReport| {
        let record = &report.record;
        [
            printable(&record.name),
            report.state().name().to_owned(),
            or_dash(to_the_second(record.last_at)),
            or_dash(to_the_second(Some(record.next_at))),
            printable(&record.definition),
        ]
    };
    output::out("");
    print_table(["RECURRING EVENT", "STATE", "LAST RUN", "NEXT RUN", "DEFINITION"], all.iter().map(row));
}

pub(super) async fn forget(
    admin: &Admin,
    name: &str,
    as_json: bool,
    stop: &CancellationToken,
) -> Result<u8, CommandError> {
    let reports =
        unless_stopped(stop, "the database", async { admin.reports().await.map_err(failed) }).await?;
    if let Some(table) = reports.recurring.as_ref().err().or(reports.relays.as_ref().err()) {
        return Err(super::unreadable("recurring events", &table.reason));
    }
    let all = RecurringReport::all(&reports);
    let Some(report) = all.iter().find(|it| it.record.name == name) else {
        return Err(CommandError::Usage(format!(
            "this database has no recurring event {}; `aftercommit status` lists them",
            inert(name)
        )));
    };
    if report.is_declared || report.other_definition.is_some() {
        let what = format!("a running relay declares {}, so it was not forgotten", inert(name));
        return Err(CommandError::failed(what, "remove it from every instance first"));
    }
    let recording = audit::record(admin, &Operation::ForgetRecurring(name), false, stop).await?;
    admin.forget_recurring(name, recording).await.map_err(failed)?;
    if as_json {
        output::out(json!({ "forgotten": name }));
    } else {
        output::out(format!("forgot the recurring event {}", inert(name)));
    }
    Ok(exit::OK)
}
