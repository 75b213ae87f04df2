//! `inbox forget`.

use aftercommit::admin::{Admin, Operation};
use aftercommit::core::ConsumerName;
use aftercommit::inbox::driver::control::InstanceState;
use aftercommit_diagnostics::command::CommandError;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::error::failed;
use crate::args::inbox::ForgetArgs;
use crate::table::printable;
use crate::{audit, exit, output};

pub(super) async fn run(
    args: &ForgetArgs,
    admin: &Admin,
    stop: &CancellationToken,
) -> Result<u8, CommandError> {
    let consumer = ConsumerName::new(args.records.consumer().unwrap_or_default())?;
    let sources = admin.inbox().progress(&consumer).await.map_err(failed)?;
    let [name, source] = [consumer.as_str(), &args.source].map(printable);
    // After a move to another broker, the same name is both retired and in use.
    let mut selected = Vec::from_iter(sources.iter().filter(|it| it.source == args.source));
    // An instance that has reported no progress is still known by its heartbeats.
    let reports = admin.reports().await.map_err(failed)?;
    let is_own = |name: &str, source: &str| name == consumer.as_str() && source == args.source;
    let instances =
        Vec::from_iter(reports.instances.iter().flatten().filter(|it| is_own(&it.consumer, &it.source)));
    let has_heartbeats =
        !instances.is_empty() || reports.activity.iter().flatten().any(|it| is_own(&it.consumer, &it.source));
    let is_running = instances.iter().any(|it| it.state != InstanceState::Unresponsive);
    let is_in_use = is_running || selected.iter().any(|it| it.is_active);
    let mut records =
        Vec::from_iter(reports.deployments.iter().flatten().filter(|it| is_own(&it.consumer, &it.source)));
    if selected.is_empty() && !has_heartbeats && records.is_empty() {
        return Err(CommandError::Usage(format!(
            "consumer {name} has no source {source}; `inbox stats` lists its sources"
        )));
    }
    selected.retain(|it| args.force || !it.is_active);
    if selected.is_empty() && is_in_use && !args.force {
        let advice = "stop its instances first; if they were killed or have just stopped, pass --force";
        return Err(CommandError::failed(
            format!("an instance of {name} may still be consuming {source}"),
            advice,
        ));
    }
    records.retain(|record| args.force || !is_in_use || selected.iter().any(|it| it.broker == record.broker));
    let recording =
        audit::record(admin, &Operation::Forget(consumer.as_str(), &args.source), false, stop).await?;
    let forget = async {
        for it in &selected {
            admin.inbox().forget_progress(&consumer, &it.broker, &it.source).await.map_err(failed)?;
            recording.add_changed(1);
        }
        if has_heartbeats && (args.force || !is_in_use) {
            admin.control().forget_source(&consumer, &args.source).await.map_err(failed)?;
        }
        for record in &records {
            admin.control().forget_deployment(record).await.map_err(failed)?;
        }
        Ok::<_, CommandError>(())
    };
    recording.run(forget).await?;
    let brokers = Vec::from_iter(selected.iter().map(|it| printable(&it.broker)));
    if args.records.json {
        output::out(json!({ "consumer": consumer.as_str(), "source": args.source, "brokers": brokers }));
    } else {
        let on = if brokers.is_empty() { "" } else { " on " };
        output::out(format!("{name}: forgot {source}{on}{}", brokers.join(" and ")));
    }
    Ok(exit::OK)
}
