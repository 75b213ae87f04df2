//! `status` and its subcommands.

mod recurring;

use aftercommit::admin::driver::RecurringReport;
use aftercommit::admin::status::{Finding, Kind, Severity, Status};
use aftercommit::admin::{Admin, Operation};
use aftercommit::core::driver::facts::LossKind;
use aftercommit::core::driver::inert;
use aftercommit::inbox::driver::admin::Role;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::shell_quote;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::args::DatabaseArgs;
use crate::args::status::{StatusArgs, StatusCommand};
use crate::consumer::known;
use crate::database::{Access, DatabaseLabel};
use crate::inbox::error::failed;
use crate::interrupt::unless_stopped;
use crate::table::{counted, to_the_second};
use crate::{audit, exit, output};

pub(crate) async fn run(args: &StatusArgs) -> Result<u8, CommandError> {
    let target = args.target();
    let (url, config) = target.connection.resolve()?;
    let store = target.store.with_config(config.as_ref());
    let role = if args.command.is_some() { Role::Operator } else { Role::Reader };
    let access = Access { url: &url, store: &store, label: DatabaseLabel::ONLY, role, failed };
    access
        .run("closing the database", async |admin, stop| match &args.command {
            None => unless_stopped(stop, "the database", show(admin, args)).await,
            Some(StatusCommand::Acknowledge { consumer, .. }) => {
                acknowledge(admin, consumer, target.json, stop).await
            }
            Some(StatusCommand::ForgetRecurring { name, .. }) => {
                recurring::forget(admin, name, target.json, stop).await
            }
            Some(StatusCommand::ForgetRelays(_)) => forget_relays(admin, target.json, stop).await,
        })
        .await
}

async fn show(admin: &Admin, args: &StatusArgs) -> Result<u8, CommandError> {
    let backlogs = admin.backlogs().await.map_err(failed)?;
    let reports = admin.reports().await.map_err(failed)?;
    let mut status = Status::of(&reports, &backlogs);
    let mut recurring = RecurringReport::all(&reports);
    if let Some(consumer) = &args.consumer {
        recurring.clear();
        let consumer = &known::stored_name(admin, consumer).await;
        status = status.of_consumer(consumer);
        if status.findings.is_empty() {
            known::require(admin, consumer).await?;
        }
    }
    let (mut findings, options) = (status.findings, repeated_options(args.target()));
    findings.iter_mut().flat_map(|it| &mut it.command).for_each(|command| *command += &options);
    let code = if findings.iter().any(|it| it.kind != Kind::Unknown && it.severity() <= Severity::Warning) {
        exit::FAILED
    } else if findings.iter().any(|it| it.kind == Kind::Unknown) {
        exit::NOT_RUN
    } else {
        exit::OK
    };
    if args.target().json {
        let findings = Vec::from_iter(findings.iter().map(to_json));
        let recurring = Vec::from_iter(recurring.iter().map(recurring::to_json));
        output::out(json!({ "findings": findings, "recurring": recurring, "exitCode": code }));
        return Ok(code);
    }
    if findings.is_empty() {
        output::out("nothing needs attention");
    } else {
        output::out(Vec::from_iter(findings.iter().map(to_text)).join("\n\n"));
    }
    recurring::print(&recurring);
    Ok(code)
}

/// Without them, a pasted command could change another service's tables. A URL may have a password, so it becomes a placeholder.
fn repeated_options(DatabaseArgs { connection, store, .. }: &DatabaseArgs) -> String {
    let options = [
        ("config", connection.config.as_ref().map(|path| path.display().to_string())),
        ("database", connection.database.as_ref().map(|_| "URL".to_owned())),
        ("schema", store.schema.clone()),
        ("table-prefix", store.table_prefix.clone()),
    ];
    options
        .into_iter()
        .filter_map(|(name, value)| Some(format!(" --{name} {}", shell_quote(&value?))))
        .collect()
}

fn to_json(it: &Finding) -> serde_json::Value {
    json!({
        "kind": it.kind.as_str(), "severity": it.severity().as_str(), "consumer": it.consumer, "source": it.source,
        "what": it.what, "detail": it.detail, "since": to_the_second(it.since), "value": it.value,
        "fix": it.fix, "command": it.command,
    })
}

fn to_text(it: &Finding) -> String {
    let since = to_the_second(it.since);
    let lines = [
        ("detail", it.detail.as_deref()),
        ("since", since.as_deref()),
        ("fix", Some(it.fix)),
        ("command", it.command.as_deref()),
    ];
    let lines = lines.into_iter().filter_map(|(name, text)| Some(format!("\n  {name}: {}", inert(text?))));
    format!("{}: {}{}", it.severity().as_str(), inert(&it.what), String::from_iter(lines))
}

fn unreadable(rows: &str, reason: &str) -> CommandError {
    let advice = "fix the cause named above, then run the command again";
    CommandError::failed(format!("failed to read the {rows}: {reason}"), advice)
}

async fn acknowledge(
    admin: &Admin,
    consumer: &str,
    as_json: bool,
    stop: &CancellationToken,
) -> Result<u8, CommandError> {
    let consumer =
        &*unless_stopped(stop, "the database", async { Ok(known::stored_name(admin, consumer).await) })
            .await?;
    let reports =
        unless_stopped(stop, "the database", async { admin.reports().await.map_err(failed) }).await?;
    let mut losses = reports.losses.map_err(|table| unreadable("losses", &table.reason))?;
    losses.retain(|it| it.consumer == consumer);
    if losses.extract_if(.., |it| it.loss.kind() == LossKind::Difference).count() > 0 {
        output::err("a mirror's difference stays until `aftercommit mirror verify` finds none");
    } else if losses.is_empty() {
        known::require(admin, consumer).await?;
        output::err(format!("{} has no unacknowledged loss", inert(consumer)));
    }
    // An entry of the audit log has room for this many of the longest names.
    for losses in losses.chunks(12) {
        let recording = audit::record(admin, &Operation::Acknowledge(consumer, losses), false, stop).await?;
        admin.acknowledge(losses, recording).await.map_err(failed)?;
        if !as_json {
            losses.iter().for_each(|it| output::out(format!("acknowledged {}", inert(&it.loss))));
        }
    }
    if as_json {
        let ranges = losses.iter().map(|it| {
            let first = it.loss.offsets.clone().next();
            let last = it.loss.offsets.clone().next_back();
            json!({ "source": it.source, "partition": it.loss.partition, "firstOffset": first, "lastOffset": last })
        });
        output::out(json!({ "consumer": consumer, "acknowledged": Vec::from_iter(ranges) }));
    }
    Ok(exit::OK)
}

async fn forget_relays(admin: &Admin, as_json: bool, stop: &CancellationToken) -> Result<u8, CommandError> {
    let recording = audit::record(admin, &Operation::ForgetRelays, false, stop).await?;
    let count = admin.forget_relays(recording).await.map_err(failed)?;
    if as_json {
        output::out(json!({ "forgotten": count }));
    } else {
        output::out(format!("forgot {}", counted(count, "relay")));
    }
    Ok(exit::OK)
}
