use super::*;
use crate::deployment::Stage;

fn identity(kind: &str, name: &str) -> BrokerIdentity {
    BrokerIdentity::new(kind, vec![name.to_owned()])
}

fn source(name: &str, topics: &[&str]) -> Subscription {
    let subscription = Subscription::new("shipping", name).unwrap().unordered();
    topics.iter().fold(subscription, |subscription, topic| subscription.with_binding(*topic, "#"))
}

fn started(kind: &str, subscription: &Subscription) -> Deployment {
    let announced = Deployment::announced(subscription, &BrokerIdentity::new(kind, Vec::new()));
    Deployment { stage: Stage::Started, broker_names: vec!["old".to_owned()], ..announced }
}

fn queue(name: &str, topics: &[&str]) -> Deployment {
    started("pgqueue", &source(name, topics))
}

/// Returns each pair as `queue>source`, or the error.
fn pairs(records: &[Deployment], subscriptions: &[Subscription], previous: Option<&str>) -> String {
    let previous = previous.map(|name| identity("pgqueue", name));
    let pair = |Replacement { queue, successor }: Replacement<'_>| {
        format!("{}>{} ", queue.source, subscriptions[successor].source)
    };
    match replaced_queues(records, subscriptions, &identity("kafka", "new"), previous.as_ref()) {
        Ok(replaced) => replaced.into_iter().map(pair).collect(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn queue_is_replaced_by_the_source_with_its_name_or_else_its_topic() {
    let records = [queue("a", &["orders"]), queue("b", &["orders"]), queue("c", &["refunds"])];
    let new = [source("b", &["orders"]), source("refunds", &[]), source("a", &["orders"])];
    assert_eq!(pairs(&records, &new, Some("old")), "b>b c>refunds a>a ");
}

#[test]
fn queue_is_neither_divided_nor_merged() {
    let topics = [source("orders", &[]), source("refunds", &[])];
    let divided = pairs(&[queue("orders", &["orders", "refunds"])], &topics, Some("old"));
    assert!(divided.contains("refunds would replace it, but orders replaces orders"), "{divided}");
    let merged = pairs(&[queue("a", &["orders"]), queue("b", &["orders"])], &topics[..1], Some("old"));
    assert!(merged.contains("orders would replace it, but orders replaces a"), "{merged}");
}

#[test]
fn move_needs_the_previous_broker_and_failures_in_the_database() {
    let records = [queue("a", &["orders"])];
    let at_broker = [Subscription::new("shipping", "orders").unwrap().failures_at_broker()];
    assert!(pairs(&records, &at_broker, None).contains("set previous_broker"));
    assert!(pairs(&records, &at_broker, Some("other")).contains("correct its URL"));
    assert!(pairs(&records, &at_broker, Some("old")).contains("failures_at_broker"));
}

#[test]
fn new_source_is_refused_only_beside_a_queue_that_nothing_replaces() {
    let orders = queue("a", &["orders"]);
    let new = [source("clicks", &[]), source("orders", &[])];
    for previous in [None, Some("old")] {
        let error = pairs(std::slice::from_ref(&orders), &new[..1], previous);
        assert!(error.contains("its new source clicks"), "{error}");
    }
    assert_eq!(pairs(std::slice::from_ref(&orders), &new, Some("old")), "a>orders ");
    // It ran before its consumer had the queue, or has moved while another process still drains the queue.
    let moved = Deployment {
        original_source: Some("b".to_owned()),
        ..Deployment::announced(&new[0], &BrokerIdentity::new("kafka", Vec::new()))
    };
    for known in [started("kafka", &new[0]), moved] {
        assert_eq!(pairs(&[orders.clone(), known], &new[..1], None), "");
    }
    assert_eq!(pairs(&[orders], &[Subscription::new("billing", "clicks").unwrap()], None), "");
}

#[test]
fn late_report_of_progress_is_no_queue_to_drain() {
    let reported = Deployment::stored("shipping".into(), "pgqueue".into(), "orders.shipping".into(), "");
    assert_eq!(pairs(&[reported], &[source("orders", &[])], None), "");
}
