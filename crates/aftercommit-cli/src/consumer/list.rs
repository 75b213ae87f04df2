//! `consumer list`.

use std::collections::BTreeSet;

use aftercommit::core::ConsumerName;
use aftercommit::core::driver::dead_letter::readable;
use aftercommit::inbox::driver::control::{ConsumerControl, Instance, Pause};
use aftercommit_diagnostics::command::CommandError;
use serde_json::{Value, json};

use crate::inbox::error::failed;
use crate::table::{MAX_CELL, at, or_dash, print_table, printable, to_the_second};
use crate::{exit, output};

const HEAD: [&str; 7] = ["CONSUMER", "SOURCE", "INSTANCE", "STATE", "LAG", "ERROR AT", "LAST ERROR"];

pub(super) async fn run(
    control: &dyn ConsumerControl,
    consumer: Option<&ConsumerName>,
    as_json: bool,
) -> Result<u8, CommandError> {
    let instances = control.instances(consumer).await.map_err(failed)?;
    let pauses = control.pauses(consumer).await.map_err(failed)?;
    if as_json {
        let names: BTreeSet<_> =
            instances.iter().map(|it| &it.consumer).chain(pauses.iter().map(|it| &it.consumer)).collect();
        output::out(
            json!({ "consumers": Value::from_iter(names.iter().map(|name| consumer_object(name, &pauses, &instances))) }),
        );
        return Ok(exit::OK);
    }
    if instances.is_empty() {
        output::err("no running instances");
    } else {
        print_table(HEAD, instances.iter().map(row));
    }
    for Pause { consumer, reason, since, .. } in &pauses {
        let reason = if reason.is_empty() { "no reason was given" } else { reason };
        output::out(format!(
            "{} is paused since {}: {}",
            printable(consumer),
            or_dash(to_the_second(*since)),
            printable(reason)
        ));
    }
    Ok(exit::OK)
}

fn row(instance: &Instance) -> [String; HEAD.len()] {
    [
        printable(&instance.consumer),
        printable(&instance.source),
        printable(instance.process()),
        instance.state.as_str().to_owned(),
        or_dash(instance.lag.map(|lag| lag.to_string())),
        or_dash(to_the_second(instance.last_error_at)),
        or_dash(instance.last_error.as_ref().map(|error| readable(error, 2 * MAX_CELL))),
    ]
}

fn consumer_object(name: &str, pauses: &[Pause], instances: &[Instance]) -> Value {
    let pause = pauses.iter().find(|pause| pause.consumer == name);
    json!({
        "consumer": name,
        "paused": pause.is_some(),
        "reason": pause.map(|pause| &pause.reason),
        "pausedAt": at(pause.and_then(|pause| pause.since)),
        "instances": Value::from_iter(instances.iter().filter(|instance| instance.consumer == name).map(instance_object)),
    })
}

fn instance_object(instance: &Instance) -> Value {
    json!({
        "id": instance.id,
        "source": instance.source,
        "state": instance.state.as_str(),
        "lag": instance.lag,
        "lastError": instance.last_error,
        "lastErrorAt": at(instance.last_error_at),
        "startedAt": at(instance.started_at),
        "seenAt": at(instance.seen_at),
    })
}
