//! Checks, without changing anything, for settings that break the delivery guarantee.

use std::sync::Arc;

use aftercommit_core::{BrokerError, Finding, Subscription};
use lapin::ExchangeKind;
use lapin::options::ExchangeDeclareOptions;
use lapin::types::FieldTable;

use super::tier::tiers;
use super::{check_settings, dead_letter_queue, declare_passive, inspect, name};
use crate::client::Client;
use crate::config::Config;
use crate::error::{PRODUCT, code, operation_failed, reason, reply_code};

pub(crate) async fn check(
    config: &Arc<Config>,
    subscription: &Subscription,
) -> Result<Vec<Finding>, BrokerError> {
    check_settings(subscription)?;
    let client = Client::open(config, "check").await?;
    let major = client.captured().server_major();
    let found = over_amqp(config, &client, subscription).await;
    client.close(None).await;
    let mut findings = found?;
    if config.management.is_none() {
        findings.push(api_not_configured(subscription));
        return Ok(findings);
    }
    let inspection = tokio::task::spawn_blocking({
        let (config, subscription) = (Arc::clone(config), subscription.clone());
        move || inspect::inspect(&config, &subscription, major)
    });
    match inspection.await {
        Ok(Ok(inspected)) => findings.extend(inspected),
        // An unavailable management API must not stop a consumer. The findings from AMQP still apply.
        Ok(Err(error @ BrokerError::Unreachable { .. })) => {
            findings.push(api_unavailable(subscription, &error))
        }
        Ok(Err(error)) => return Err(error),
        Err(error) => {
            let action = "inspect the topology";
            return Err(BrokerError::Backend { product: PRODUCT, action, source: Box::new(error) });
        }
    }
    Ok(findings)
}

/// Selects the kind of finding for a skipped inspection. If the subscription has bindings, one may be missing.
fn unchecked(subscription: &Subscription) -> fn(String, String, String) -> Finding {
    if subscription.bindings.is_empty() { Finding::unchecked } else { Finding::unseen }
}

fn api_unavailable(subscription: &Subscription, error: &BrokerError) -> Finding {
    unchecked(subscription)(
        format!("queue {}", subscription.source),
        format!("failed to fetch its bindings, arguments and policies: {error}"),
        "make the management API available; the check is repeated automatically".to_owned(),
    )
}

fn api_not_configured(subscription: &Subscription) -> Finding {
    unchecked(subscription)(
        format!("queue {}", subscription.source),
        "its bindings, arguments and policies cannot be seen over AMQP: a missing binding or a limit that \
         drops messages would not be noticed"
            .to_owned(),
        "set the management API's URL with Config::with_management, or append it to the broker URL: \
         ?management=http%3A%2F%2Fuser:password@host%3A15672"
            .to_owned(),
    )
}

/// Checks that the queues and exchanges exist, which is all that a passive declare shows.
async fn over_amqp(
    config: &Config,
    client: &Client,
    subscription: &Subscription,
) -> Result<Vec<Finding>, BrokerError> {
    let mut findings = Vec::new();
    let (dead, tiers) = (dead_letter_queue(subscription), tiers(subscription)?);
    let mut queues = vec![
        (&subscription.source, "nothing can be consumed"),
        (&dead, "messages cannot be dead-lettered and stay in the source queue"),
    ];
    let waiting = "failed messages cannot move to this retry tier and stay in the source queue";
    queues.extend(tiers.iter().map(|tier| (&tier.queue, waiting)));
    for (queue, consequence) in queues {
        let name = name(queue, "the queue's name")?;
        let declared =
            client.on_channel(config, async |channel| declare_passive(channel, &name).await.map(drop));
        let place = format!("queue {queue}");
        findings.extend(missing(config, &place, consequence, declared.await?)?);
    }
    let mut exchanges: Vec<_> = subscription.bindings.iter().map(|binding| &binding.from).collect();
    exchanges.sort();
    exchanges.dedup();
    for exchange in exchanges.into_iter().filter(|exchange| !exchange.is_empty()) {
        let name = name(exchange, "an exchange's name")?;
        let options = ExchangeDeclareOptions { passive: true, ..ExchangeDeclareOptions::default() };
        let declared = client.on_channel(config, async |channel| {
            channel.exchange_declare(name, ExchangeKind::Topic, options, FieldTable::default()).await
        });
        let place = format!("exchange {exchange}");
        findings.extend(missing(config, &place, "publishers fail and nothing arrives", declared.await?)?);
    }
    Ok(findings)
}

fn missing(
    config: &Config,
    place: &str,
    consequence: &str,
    declared: Result<(), lapin::Error>,
) -> Result<Option<Finding>, BrokerError> {
    match declared {
        Ok(()) => Ok(None),
        Err(error) if reply_code(&error) == Some(code::NOT_FOUND) => Ok(Some(Finding::refuse(
            place,
            format!("it is missing ({}): {consequence}", reason(&error)),
            "declare the subscription, or create it with your provisioning tools",
        ))),
        // Since RabbitMQ 4.2.6 a passive declare needs a permission that consuming does not.
        Err(error) if reply_code(&error) == Some(code::ACCESS_REFUSED) => Ok(Some(Finding::unchecked(
            place,
            format!("cannot check that it exists ({}); if it is missing, {consequence}", reason(&error)),
            "grant this user the configure permission on it with rabbitmqctl set_permissions",
        ))),
        Err(error) => {
            Err(operation_failed(&config.address(), || place.to_owned(), "inspect the topology", error))
        }
    }
}
