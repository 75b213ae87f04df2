//! Declares the sources of config files without starting their consumers.

use std::time::Duration;

use aftercommit_diagnostics::command::CommandError;

use super::consumers::FileConsumers;
use super::file::ConsumerFile;
use super::serve::{self, BrokerUrls};
use crate::config::Config;
use crate::database::{Database, with_store};
use crate::interrupt::{stoppable, unless_stopped};
use crate::{exit, output, startup};

/// For each source. It ends the wait for a server that accepts connections and does not respond.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Records and declares the sources as a start would, with the same refusals, and prints them. The database must be migrated.
pub(crate) async fn declare_sources(
    database: &Database,
    brokers: &BrokerUrls,
    configs: Vec<Config>,
) -> Result<u8, CommandError> {
    let has_siblings = configs.len() > 1;
    let sources: usize = configs.iter().map(|config| config.subscriptions.len()).sum();
    let timeout = TIMEOUT.saturating_mul(u32::try_from(sources).unwrap_or(u32::MAX));
    let mut files: Vec<_> =
        configs.into_iter().map(|it| ConsumerFile::for_declaring(it, has_siblings)).collect();
    // One at a time, because each file may have a process and a relay of its own.
    files.chunks_mut(1).try_for_each(serve::accept_topic_prefix)?;
    // Safe to abort at any point: another run declares the rest.
    stoppable("stopping", async |stop| {
        let program = startup::without_waiting(stop);
        let all: Vec<_> = files.into_iter().map(|file| FileConsumers::new(file, &program)).collect();
        let declare = async {
            with_store!(database, |store| serve::service(&program, store, brokers, &all)
                .declare_sources()
                .await)
        };
        let in_time = async {
            let declared = tokio::time::timeout(timeout, declare).await.map_err(|_| {
                CommandError::failed(format!("no response within {timeout:?}"), "check the servers' health")
            })?;
            declared.map_err(startup::failed)
        };
        unless_stopped(stop, "the broker", in_time).await?;
        all.iter().for_each(|consumers| print_declared(&consumers.file.config));
        Ok(exit::OK)
    })
    .await
}

fn print_declared(config: &Config) {
    for subscription in &config.subscriptions {
        let bindings: Vec<_> = subscription.bindings.iter().map(ToString::to_string).collect();
        let bound = if bindings.is_empty() {
            String::new()
        } else {
            format!(", bound to {}", bindings.join(" and "))
        };
        output::out(format!("declared {} for {}{bound}", subscription.source, subscription.name()));
    }
}
