//! `inbox forget`.

use aftercommit::admin::{Admin, Operation};
use aftercommit::core::ConsumerName;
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
    let [name, source] = [consumer.as_str(), &args.source].map(printable);
    let mut records = admin.source_records(&consumer, &args.source).await.map_err(failed)?;
    if records.progress.is_empty() && !records.has_heartbeats && records.deployments.is_empty() {
        return Err(CommandError::Usage(format!(
            "consumer {name} has no source {source}; `inbox stats` lists its sources"
        )));
    }
    let is_in_use = records.running_instance.is_some() || records.progress.iter().any(|it| it.is_active);
    if is_in_use && !args.force {
        // After a move to another broker, the same name is both retired and in use.
        records.progress.retain(|it| !it.is_active);
        records.deployments.retain(|record| records.progress.iter().any(|it| it.broker == record.broker));
        records.has_heartbeats = false;
        if records.progress.is_empty() {
            let advice = "stop its instances first; if they were killed or have just stopped, pass --force";
            return Err(CommandError::failed(
                format!("an instance of {name} may still be consuming {source}"),
                advice,
            ));
        }
    }
    let recording =
        audit::record(admin, &Operation::Forget(consumer.as_str(), &args.source), false, stop).await?;
    let count = |()| recording.set_changed(records.progress.len() as u64);
    recording.run(async { admin.forget(&records).await.map(count).map_err(failed) }).await?;
    let brokers = Vec::from_iter(records.progress.iter().map(|it| printable(&it.broker)));
    if args.records.json {
        output::out(json!({ "consumer": consumer.as_str(), "source": args.source, "brokers": brokers }));
    } else {
        let on = if brokers.is_empty() { "" } else { " on " };
        output::out(format!("{name}: forgot {source}{on}{}", brokers.join(" and ")));
    }
    Ok(exit::OK)
}
