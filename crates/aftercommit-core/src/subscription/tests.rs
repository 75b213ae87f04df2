use super::*;

#[test]
fn prefetch_zero_is_refused() {
    let subscription = Subscription::new("billing", "orders").unwrap();
    assert_eq!(subscription.with_prefetch(0), Err(ConfigError::Zero { what: "prefetch" }));
}

#[test]
fn ordered_subscription_blocks_keys_whenever_its_policy_is_set() {
    let orders = Subscription::topic("billing", "orders").unwrap();
    let policy = RetryPolicy::new([Duration::from_secs(1)]).unwrap();
    let ordered = orders.clone().ordered().with_retry(policy.clone());
    assert_eq!(ordered.retry, policy.clone().blocking_dead_letters());
    assert_eq!(ordered, orders.with_retry(policy).ordered());
}

#[test]
fn keys_are_ordered_unless_the_subscription_opts_out() {
    let effects = |it: Subscription| (it.requires_order, it.retry.blocking, it.failures);
    let orders = || Subscription::topic("billing", "orders").unwrap();
    let with_policy = || orders().with_retry(RetryPolicy::new([]).unwrap());
    let only_retries = || orders().with_retry(RetryPolicy::default().blocking_keys());
    for (subscription, expected) in [
        (orders(), (true, Blocking::DeadLetters, FailureStorage::Database)),
        (with_policy(), (true, Blocking::DeadLetters, FailureStorage::Database)),
        (only_retries(), (true, Blocking::Retries, FailureStorage::Database)),
        (with_policy().unordered(), (false, Blocking::Nothing, FailureStorage::Database)),
        (only_retries().unordered(), (false, Blocking::Retries, FailureStorage::Database)),
        (with_policy().failures_at_broker(), (false, Blocking::Nothing, FailureStorage::Broker)),
    ] {
        assert_eq!(effects(subscription), expected);
    }
}

#[test]
fn rename_changes_only_a_queue_that_is_named_after_the_consumer() {
    let topic = Subscription::topic("dispatch", "orders").unwrap().with_topic_prefix("test.");
    assert_eq!(topic.renamed_from("shipping").unwrap().source, "test.orders.shipping");
    let queue = Subscription::new("dispatch", "orders.dispatch").unwrap().with_binding("orders", "#");
    assert_eq!(queue.renamed_from("shipping").unwrap().source, "orders.dispatch");
}

#[test]
fn empty_consumer_or_source_name_is_refused() {
    assert!(Subscription::new("", "orders").is_err());
    assert!(Subscription::new("billing", "").is_err());
}

#[test]
fn later_call_keeps_the_prefix_and_the_original_name() {
    let orders = Subscription::new("dispatch", "orders").unwrap().with_topic_prefix("test.");
    assert_eq!(orders.clone().with_binding("sales", "#").bindings, [Binding::new("test.sales", "#")]);
    assert!(orders.renamed_from("shipping").unwrap().renamed_from("parcels").is_err());
}
