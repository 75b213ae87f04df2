//! How the pages describe a consumer.

use aftercommit_admin::driver::{ConsumerReport, text};
use aftercommit_core::FailureStorage;
use aftercommit_inbox::driver::control::{Instance, InstanceState};
use askama::Template;

use super::{Badge, Tone};

/// Explains that the database cannot show all of a consumer's failures, and what can.
#[derive(Template)]
#[template(path = "at_broker.html")]
pub(super) struct AtBroker {
    pub(super) consumer: String,
    /// False if no instance has recorded its storage.
    pub(super) is_known: bool,
    commands: Vec<String>,
}

impl AtBroker {
    pub(super) fn of(consumer: &ConsumerReport) -> Option<Self> {
        let storages = consumer.storages();
        let mut sources = Vec::from_iter(
            storages.iter().filter(|(_, it)| **it == FailureStorage::Broker).map(|(source, _)| *source),
        );
        if storages.is_empty() {
            sources.push(consumer.instances.first().map_or("SOURCE", |instance| &instance.source));
        }
        let command = |source: &str| {
            text::command("dlq stats --broker URL", &[("consumer", &consumer.name), ("source", source)])
        };
        let commands = Vec::from_iter(sources.into_iter().map(command));
        (!commands.is_empty()).then(|| Self {
            consumer: consumer.name.clone(),
            is_known: !storages.is_empty(),
            commands,
        })
    }
}

pub(super) fn state(consumer: &ConsumerReport) -> Badge {
    match consumer.responsive_instances().map(instance_state).min_by_key(|badge| badge.tone) {
        _ if consumer.pause.is_some() => Tone::Warning.badge(
            if consumer.responsive_instances().all(|it| it.state == InstanceState::Paused) {
                "Paused"
            } else {
                "Pausing"
            },
        ),
        Some(worst) => worst,
        None if consumer.instances.is_empty() => Tone::Neutral.badge("No instance"),
        None => Tone::Bad.badge("Unresponsive"),
    }
}

pub(super) const fn instance_state(instance: &Instance) -> Badge {
    match instance.state {
        InstanceState::Running => Tone::Good.badge("Running"),
        InstanceState::Pausing => Tone::Warning.badge("Pausing"),
        InstanceState::Paused => Tone::Warning.badge("Paused"),
        InstanceState::CircuitOpen => Tone::Bad.badge("Circuit open"),
        InstanceState::Unresponsive => Tone::Bad.badge("Unresponsive"),
        _ => Tone::Bad.badge("Not ready"),
    }
}
