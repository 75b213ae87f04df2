//! Records the commands' changes in the audit log, and lists it.

mod discarded;

use aftercommit::admin::driver::Recording;
use aftercommit::admin::{Admin, Operation, Operator};
use aftercommit::core::Fault;
use aftercommit::inbox::driver::admin::Role;
use aftercommit::inbox::driver::audit::{AuditEntry, AuditFilter};
use aftercommit::inbox::driver::control::ConsumerControl;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::describe;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::args::AuditArgs;
use crate::database::{Access, DatabaseLabel};
use crate::inbox::error::failed;
use crate::interrupt::unless_stopped;
use crate::table::{or_dash, print_table, printable, to_the_second};
use crate::{exit, output};

/// The name of the person who runs this program.
pub(crate) fn operator_name() -> String {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    variable("AFTERCOMMIT_OPERATOR").unwrap_or_else(|| {
        let user = variable("SUDO_USER").or_else(|| whoami::username().ok());
        [user, whoami::hostname().ok()].map(|part| part.unwrap_or_else(|| "unknown".to_owned())).join("@")
    })
}

/// Begins a change's entry. A full database needs `prune` or `discard`, so the commands must work without the entry.
pub(crate) async fn record(
    admin: &Admin,
    operation: &Operation<'_>,
    is_dry_run: bool,
    stop: &CancellationToken,
) -> Result<Recording, CommandError> {
    if is_dry_run {
        return Ok(Recording::disabled(stop.clone()));
    }
    let operator = Operator::new(operator_name(), "cli");
    let record = async { Ok(admin.record(&operator, operation, None, stop.clone()).await) };
    match unless_stopped(stop, "the database", record).await? {
        Err(error) if error.fault() == Fault::Full => {
            output::err(format!("not recording this change in the audit log: {}", describe(&error)));
            Ok(Recording::disabled(stop.clone()))
        }
        result => result.map_err(failed),
    }
}

/// The `audit` command.
pub(crate) async fn run(args: &AuditArgs) -> Result<u8, CommandError> {
    let (url, config) = args.connection.resolve()?;
    let store = args.store.with_config(config.as_ref());
    let access = Access { url: &url, store: &store, label: DatabaseLabel::ONLY, role: Role::Reader, failed };
    access
        .run("closing the database", async |admin, stop| match args.change {
            Some(change) => {
                unless_stopped(stop, "the database", discarded::list(admin.control(), change, args)).await
            }
            None => unless_stopped(stop, "the database", list(admin.control(), args)).await,
        })
        .await
}

async fn list(control: &dyn ConsumerControl, args: &AuditArgs) -> Result<u8, CommandError> {
    let mut filter = AuditFilter::default();
    filter.message_id.clone_from(&args.id);
    print(&control.changes(&filter, args.limit).await.map_err(failed)?, args.json);
    Ok(exit::OK)
}

fn print(entries: &[AuditEntry], as_json: bool) {
    let row = |AuditEntry { id, change, progress, started_at, .. }: &AuditEntry| {
        let note = if progress.note.is_empty() { String::new() } else { format!(" ({})", progress.note) };
        [
            id.to_string(),
            or_dash(to_the_second(*started_at)),
            printable(&change.operator),
            printable(&change.origin),
            progress.status.as_str().to_owned(),
            progress.changed.to_string(),
            printable(&format!("{} {}{note}", change.action, change.target)),
        ]
    };
    if as_json {
        output::out(json!({ "changes": entries }));
    } else if entries.is_empty() {
        output::err("no recorded changes");
    } else {
        print_table(
            ["NUMBER", "STARTED", "OPERATOR", "FROM", "STATUS", "CHANGED", "CHANGE"],
            entries.iter().map(row),
        );
    }
}
