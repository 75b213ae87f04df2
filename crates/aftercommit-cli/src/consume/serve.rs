//! Runs the config files' consumers and relay as one [`Service`](aftercommit::Service).

use std::convert::Infallible;
use std::sync::Arc;

use aftercommit::driver::Program;
use aftercommit::outbox::Relay;
use aftercommit::outbox::driver::HasOutbox;
use aftercommit::{Service, Subscription};
use aftercommit_diagnostics::command::CommandError;
use futures_util::future::join_all;
use tokio_util::sync::CancellationToken;

use super::consumers::{FileConsumers, Store};
use super::file::ConsumerFile;
use crate::args::StoreArgs;
use crate::{output, relay, startup};

/// The brokers of the process. No `Debug`, because the URLs may contain passwords.
pub(crate) struct BrokerUrls {
    pub(crate) current: String,
    pub(crate) previous: Option<String>,
}

/// The files must be [compatible](crate::config::process::check_compatible).
pub(super) async fn run<S: Store + HasOutbox>(
    program: &Program,
    store: &S,
    store_args: &StoreArgs,
    brokers: &BrokerUrls,
    files: Vec<ConsumerFile>,
) -> Result<(), CommandError> {
    let all: Vec<_> = files.into_iter().map(|file| FileConsumers::new(file, program)).collect();
    let mut service = service(program, store, brokers, &all);
    let settings = all.iter().find_map(|consumers| consumers.file.config.relay_settings());
    if let Some(settings) = settings {
        let relay = settings.apply(relay::report_failures(Relay::new(store.outbox()), store_args), &[])?;
        let recurring = all.iter().flat_map(|consumers| &consumers.file.config.recurring);
        service = service.relay_with(|_| recurring.cloned().fold(relay, Relay::recurring));
    }

    let handle = program.handle();
    let beside = async {
        if handle.started().await {
            all.iter().for_each(|consumers| consumers.print_start());
            if settings.is_some() {
                output::err("publishing the outbox's events");
            }
            let stop = CancellationToken::new();
            let until_stopping = async {
                relay::report_pauses(program).await;
                stop.cancel();
            };
            tokio::join!(join_all(all.iter().map(|consumers| consumers.run(&stop))), until_stopping);
        }
        Ok::<(), Infallible>(())
    };
    let result = service.run_with(beside).await;
    if handle.started().await {
        all.iter().for_each(|consumers| consumers.print_stop());
    }
    result.map_err(startup::failed)
}

/// Creates the service of these files, without a relay.
pub(super) fn service<S: Store>(
    program: &Program,
    store: &S,
    brokers: &BrokerUrls,
    all: &[Arc<FileConsumers>],
) -> Service<S> {
    let configs = || all.iter().map(|consumers| &consumers.file.config);
    let mut service = program
        .service(store.clone(), &brokers.current)
        .migrate(configs().all(|config| config.migrate))
        .declare(configs().all(|config| config.declare));
    if let Some(url) = &brokers.previous {
        service = service.previous_broker(url);
    }
    all.iter().fold(service, |service, consumers| consumers.add_to(service))
}

/// A relay puts its prefix before the names of the consumers that it requires, but `source` has full names. So do the topics
/// of a file without the relay, because the other commands read that file alone. This marks them as prefixed already.
pub(super) fn accept_topic_prefix(files: &mut [ConsumerFile]) -> Result<(), CommandError> {
    let prefix = files.iter().find_map(|file| file.config.relay_settings()?.topic_prefix.clone());
    let Some(prefix) = prefix else { return Ok(()) };
    for ConsumerFile { config, .. } in files {
        for (index, subscription) in config.subscriptions.iter_mut().enumerate() {
            let topic = config.topics.get(index);
            // A source without bindings is not required.
            let needs_prefix = topic.is_some() || !subscription.bindings.is_empty();
            if !needs_prefix || subscription.topic_prefix() == prefix {
                continue;
            }
            *subscription = as_prefixed(subscription, &prefix).ok_or_else(|| {
                let fix = match topic {
                    Some(topic) => format!(
                        "the topic {} must have it too; give this file the same [relay] table",
                        topic.name
                    ),
                    None => format!(
                        "the source {} and the exchanges of its bindings must start with it; add it",
                        subscription.source
                    ),
                };
                CommandError::Usage(format!(
                    "{}: the relay has the topic_prefix {prefix:?}, so {fix}, or run the relay in another process",
                    config.file
                ))
            })?;
        }
    }
    Ok(())
}

fn as_prefixed(subscription: &Subscription, prefix: &str) -> Option<Subscription> {
    let mut plain = subscription.clone();
    plain.source = without_prefix(&subscription.source, prefix)?;
    for binding in &mut plain.bindings {
        binding.from = without_prefix(&binding.from, prefix)?;
    }
    let prefixed = plain.with_topic_prefix(prefix);
    (prefixed.source == subscription.source && prefixed.bindings == subscription.bindings).then_some(prefixed)
}

/// In a path such as `tenant/namespace/topic`, the last part has the prefix.
fn without_prefix(name: &str, prefix: &str) -> Option<String> {
    let (path, last) = name.split_at(name.rfind('/').map_or(0, |slash| slash + 1));
    Some(format!("{path}{}", last.strip_prefix(prefix)?))
}
