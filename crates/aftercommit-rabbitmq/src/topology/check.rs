//! Checks, without changing anything, for settings that break the delivery guarantee.

use std::sync::Arc;

use aftercommit_core::driver::chain;
use aftercommit_core::{BrokerError, Concern, Finding, Subscription};

use super::findings::{Queue, overridable, without_policies};
use super::tier::tiers;
use super::{
    DeliveryLimit, QueueSettings, check_settings, dead_letter_queue, inspect, look_up_exchange, name, order,
};
use crate::client::Client;
use crate::config::Config;
use crate::error::{PRODUCT, code, operation_failed, reason, reply_code};

pub(crate) async fn check(
    settings: &QueueSettings,
    subscription: &Subscription,
) -> Result<Vec<Finding>, BrokerError> {
    check_settings(subscription)?;
    let (config, source) = (&settings.config, &subscription.source);
    let client = Client::open(config, "check").await?;
    let major = client.captured().server_major();
    let found = over_amqp(settings, &client, subscription).await;
    client.close(None).await;
    let mut findings = found?;
    let place = format!("queue {source}");
    let is_source_unchecked = findings.iter().any(|it| it.concern == Concern::Unchecked && it.place == place);
    let unavailable = match config.management {
        None => None,
        Some(_) => match over_management(config, subscription, major, is_source_unchecked).await {
            Ok(inspected) => {
                // Remembers the limit, in case the API is unavailable when messages are redelivered.
                settings.delivery_limit(source, major).await;
                findings.extend(inspected);
                return Ok(findings);
            }
            Err(error @ BrokerError::Config(_)) => return Err(error),
            // Consuming does not need the management API. The findings from AMQP still apply.
            Err(error) => Some(error),
        },
    };
    settings.expect_order(source, subscription.requires_order);
    let declared = settings.declared(source).await;
    let is_api_down = unavailable.as_ref().is_some_and(BrokerError::is_retryable);
    let is_queue_unavailable = declared.is_null() && !settings.is_denied(source);
    findings.extend(order::findings(subscription, &declared, config, is_api_down || is_queue_unavailable));
    let limit = settings.known_delivery_limit(source, &declared, major);
    findings.extend(overridable(
        without_policies(&Queue::new(source, &declared), subscription, limit),
        config.accept_lossy_queue,
    ));
    findings.push(not_inspected(subscription, unavailable, !declared.is_null(), limit));
    Ok(findings)
}

async fn over_management(
    config: &Arc<Config>,
    subscription: &Subscription,
    major: Option<u32>,
    is_source_unchecked: bool,
) -> Result<Vec<Finding>, BrokerError> {
    let (config, subscription) = (Arc::clone(config), subscription.clone());
    let inspection = tokio::task::spawn_blocking(move || {
        inspect::inspect(&config, &subscription, major, is_source_unchecked)
    });
    let action = "inspect the topology";
    inspection.await.map_err(|error| BrokerError::Backend {
        product: PRODUCT,
        action,
        source: Box::new(error),
    })?
}

/// Names what only the management API would show. `unavailable` is its error, if it is configured.
fn not_inspected(
    subscription: &Subscription,
    unavailable: Option<BrokerError>,
    has_arguments: bool,
    limit: DeliveryLimit,
) -> Finding {
    let unseen =
        if has_arguments { "bindings and policies" } else { "type, arguments, bindings and policies" };
    let (mut what, fix) = match unavailable {
        Some(error) => (
            format!("failed to fetch its {unseen}: {}", chain(&error)),
            "check the management URL, its server and its user's monitoring tag; the check is repeated automatically",
        ),
        None => (
            format!("its {unseen} cannot be seen over AMQP"),
            "add ?management=http%3A%2F%2Fuser:password@host%3A15672 to the URL",
        ),
    };
    let mut fix = fix.to_owned();
    if !limit.is_certain {
        let assumed =
            limit.max.map_or("no delivery limit".to_owned(), |max| format!("a delivery limit of {max}"));
        what = format!("{what}; assuming {assumed}, so restarts can drop messages if a policy lowers it");
        fix = format!(
            "state the limit with assume_delivery_limit=N or assume_no_delivery_limit=true, or {fix}"
        );
    }
    // If the subscription has bindings, one may be missing.
    let finding = if subscription.bindings.is_empty() { Finding::unchecked } else { Finding::unseen };
    finding(format!("queue {}", subscription.source), what, fix)
}

/// Checks that the queues and exchanges exist, which is all that a passive declare shows.
async fn over_amqp(
    settings: &QueueSettings,
    client: &Client,
    subscription: &Subscription,
) -> Result<Vec<Finding>, BrokerError> {
    let config = &settings.config;
    let mut findings = Vec::new();
    let (dead, tiers) = (dead_letter_queue(subscription), tiers(subscription)?);
    let mut queues = vec![(&subscription.source, "nothing can be consumed")];
    if subscription.has_failures_at_broker() {
        queues.push((&dead, "messages cannot be dead-lettered and stay in the source queue"));
    }
    let waiting = "failed messages cannot move to this retry tier and stay in the source queue";
    queues.extend(tiers.iter().map(|tier| (&tier.queue, waiting)));
    for (queue, consequence) in queues {
        let declared = settings.look_up(client, queue).await?.map(drop);
        findings.extend(missing(config, &format!("queue {queue}"), consequence, declared)?);
    }
    let mut exchanges: Vec<_> = subscription.bindings.iter().map(|binding| &binding.from).collect();
    exchanges.sort();
    exchanges.dedup();
    for exchange in exchanges.into_iter().filter(|exchange| !exchange.is_empty()) {
        let name = name(exchange, "an exchange's name")?;
        let declared = client.on_channel(config, async |channel| look_up_exchange(channel, &name).await);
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
            "declare the subscription, as a consumer does at startup by default, or create it with your provisioning tools",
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
