//! Runs the config files' consumers and relay as one [`Service`](aftercommit::Service).

use std::convert::Infallible;

use aftercommit::Subscription;
use aftercommit::driver::Program;
use aftercommit::outbox::Relay;
use aftercommit::outbox::driver::HasOutbox;
use aftercommit_diagnostics::command::CommandError;
use futures_util::future::join_all;
use tokio_util::sync::CancellationToken;

use super::consumers::{FileConsumers, Store};
use super::file::ConsumerFile;
use crate::args::StoreArgs;
use crate::{output, relay, startup};

/// The brokers of the process. No `Debug`, because the URLs may contain passwords.
pub(super) struct BrokerUrls {
    pub(super) current: String,
    pub(super) previous: Option<String>,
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
    let configs = || all.iter().map(|consumers| &consumers.file.config);
    let mut service = program
        .service(store.clone(), &brokers.current)
        .migrate(configs().all(|config| config.migrate))
        .declare(configs().all(|config| config.declare));
    if let Some(url) = &brokers.previous {
        service = service.previous_broker(url);
    }
    for consumers in &all {
        service = consumers.add_to(service);
    }
    let settings = configs().find_map(|config| config.relay_settings());
    if let Some(settings) = settings {
        let relay = settings.apply(relay::report_failures(Relay::new(store.outbox()), store_args))?;
        service = service.relay_with(|_| relay);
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

/// A relay puts its prefix before the names of the consumers that it requires, but a file has the full names.
/// This marks them as prefixed already.
pub(super) fn accept_topic_prefix(files: &mut [ConsumerFile]) -> Result<(), CommandError> {
    let prefix = files.iter().find_map(|file| file.config.relay_settings()?.topic_prefix.clone());
    let Some(prefix) = prefix else { return Ok(()) };
    for ConsumerFile { config, .. } in files {
        // A consumer without bindings is not required.
        for subscription in config.subscriptions.iter_mut().filter(|it| !it.bindings.is_empty()) {
            *subscription = as_prefixed(subscription, &prefix).ok_or_else(|| {
                CommandError::Usage(format!(
                    "{}: the relay has the topic_prefix {prefix:?}, so the source {} and the exchanges of \
                     its bindings must start with it; add it, or run the relay in another process",
                    config.file, subscription.source
                ))
            })?;
        }
    }
    Ok(())
}

fn as_prefixed(subscription: &Subscription, prefix: &str) -> Option<Subscription> {
    let mut plain = subscription.clone();
    plain.source = subscription.source.strip_prefix(prefix)?.to_owned();
    for binding in &mut plain.bindings {
        binding.from = binding.from.strip_prefix(prefix)?.to_owned();
    }
    let prefixed = plain.with_topic_prefix(prefix);
    (prefixed.source == subscription.source && prefixed.bindings == subscription.bindings).then_some(prefixed)
}
