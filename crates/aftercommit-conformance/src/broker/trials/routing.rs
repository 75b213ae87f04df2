//! Binding keys are patterns, as in a RabbitMQ topic exchange. The suite also runs on RabbitMQ, which is the reference.

use std::collections::BTreeSet;

use aftercommit_core::{BoxError, BrokerError, Destination, Message, Outgoing, PublishError};
use futures_util::future::try_join_all;

use crate::broker::context::{Case, TestContext, TestResult, ensure};
use crate::broker::fixture::Ability;
use crate::case::cases;
use crate::trial::skip;

cases! { "routing" with TestContext:
    patterns_match_as_in_a_topic_exchange [Unroutable],
}

const KEYS: &[&str] = &["", "a", "ab", "a*", "*", "#", ".", "a.", ".b", "a.b", "a.c", "a.#", "a..c", "a.b.c"];

/// The binding keys of one exchange, and which of [`KEYS`] they route.
const PATTERNS: &[(&[&str], &[&str])] = &[
    (&[""], &[""]),
    (&["*"], &["a", "ab", "a*", "*", "#"]),
    (&["#"], KEYS),
    (&["#.#"], KEYS),
    (&["a.*"], &["a.", "a.b", "a.c", "a.#"]),
    (&["a.#"], &["a", "a.", "a.b", "a.c", "a.#", "a..c", "a.b.c"]),
    (&[".#"], &[".", ".b"]),
    (&["*.*"], &[".", "a.", ".b", "a.b", "a.c", "a.#"]),
    (&["a.*.c"], &["a..c", "a.b.c"]),
    (&["a.#.c"], &["a.c", "a..c", "a.b.c"]),
    (&["#.b.#"], &[".b", "a.b", "a.b.c"]),
    (&["*.#.*.*"], &["a..c", "a.b.c"]),
    // Only whole words are wildcards, and no other character is special.
    (&["a*", "a#", "[ab]+.#", "(.*", "%.#", "_.*", "\\.#"], &["a*"]),
    // Several of these match `a.b`.
    (&["a.b", "*.b", "#.b"], &[".b", "a.b"]),
];

async fn patterns_match_as_in_a_topic_exchange(ctx: TestContext) -> TestResult {
    if ctx.subscription.bindings.is_empty() {
        return Err(skip("bindings", "the broker's subscriptions have none"));
    }
    let exchange = |number: usize| ctx.sandbox.destination(&format!("patterns-{number}")).name;
    let mut subscription = ctx.subscription.clone();
    for (number, (patterns, _)) in PATTERNS.iter().enumerate() {
        for pattern in *patterns {
            subscription = subscription.with_binding(exchange(number), *pattern);
        }
    }
    match ctx.broker.declare(&subscription).await {
        Err(error @ (BrokerError::Topology { .. } | BrokerError::Config(_))) => {
            return Err(skip("patterns", &error.to_string()));
        }
        declared => declared?,
    }

    let mut copies = 0;
    for (number, (patterns, expected)) in PATTERNS.iter().enumerate() {
        let routed = routed_keys(&ctx, &exchange(number)).await?;
        let expected: BTreeSet<_> = expected.iter().copied().collect();
        ensure!(routed == expected, "{patterns:?} routed {routed:?}, expected {expected:?}");
        copies += routed.len() as u64;
    }
    ctx.until_total(copies).await
}

/// Publishes a message with each of [`KEYS`].
async fn routed_keys(ctx: &TestContext, exchange: &str) -> Result<BTreeSet<&'static str>, BoxError> {
    let mut publishes = Vec::new();
    for key in KEYS.iter().copied() {
        let outgoing = Outgoing::new(Destination::new(exchange).with_routing_key(key), Message::new(key));
        publishes.push(async move {
            match ctx.publisher.publish(outgoing).await {
                Ok(_) => Ok(Some(key)),
                Err(PublishError::Unroutable { .. }) => Ok(None),
                Err(error) => Err(error),
            }
        });
    }
    let routed = ctx.within("the publish results", try_join_all(publishes)).await??;
    Ok(routed.into_iter().flatten().collect())
}
