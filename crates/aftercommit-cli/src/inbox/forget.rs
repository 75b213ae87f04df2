//! `inbox forget`.

use aftercommit::admin::{Admin, Operation};
use aftercommit::core::ConsumerName;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::error::failed;
use crate::args::inbox::ForgetArgs;
use crate::error::CliError;
use crate::table::printable;
use crate::{audit, exit, output};

pub(super) async fn run(args: &ForgetArgs, admin: &Admin, stop: &CancellationToken) -> Result<u8, CliError> {
    let (store, consumer) =
        (admin.progress(), ConsumerName::new(args.records.consumer().unwrap_or_default())?);
    let sources = store.sources(&consumer).await.map_err(failed)?;
    let [name, source] = [consumer.as_str(), &args.source].map(printable);
    // After a move to another broker, the same name is both retired and in use.
    let mut selected = Vec::from_iter(sources.iter().filter(|it| it.source == args.source));
    if selected.is_empty() {
        return Err(CliError::Usage(format!(
            "consumer {name} has no source {source}; `inbox stats` lists its sources"
        )));
    }
    selected.retain(|it| args.force || !it.is_active);
    if selected.is_empty() {
        let advice = "stop its instances first; if they were killed or have just stopped, pass --force";
        return Err(CliError::failed(
            format!("an instance of {name} may still be consuming {source}"),
            advice,
        ));
    }
    let recording =
        audit::record(admin, &Operation::Forget(consumer.as_str(), &args.source), false, stop).await?;
    let forget = async {
        for it in &selected {
            store.forget(&consumer, &it.broker, &it.source).await.map_err(failed)?;
            recording.add_changed(1);
        }
        Ok::<_, CliError>(())
    };
    recording.run(forget).await?;
    let brokers = Vec::from_iter(selected.iter().map(|it| printable(&it.broker)));
    if args.records.json {
        output::out(json!({ "consumer": consumer.as_str(), "source": args.source, "brokers": brokers }));
    } else {
        output::out(format!("{name}: forgot {source} on {}", brokers.join(" and ")));
    }
    Ok(exit::OK)
}
