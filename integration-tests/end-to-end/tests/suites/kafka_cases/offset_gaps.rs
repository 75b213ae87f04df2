//! Offsets without deliverable records: compaction gaps, aborted transactions and transaction markers.

use aftercommit_core::Settled;
use aftercommit_end_to_end::test_consumer::{Step, TestHandler, database, id, shut_down};
use aftercommit_end_to_end::until::{TIMEOUT, until};
use test_support::broker::{ack_confirmed, ack_each, take, take_one};
use test_support::kafka::server::NODES;

use super::fixture::{Setup, ack, ids, start, take_all};
use super::python_client::{self, named, read, send, transaction};
use crate::support::TestResult;

trials! { "offset_gaps":
    commits_pass_compaction_gaps,
    aborted_transactions_are_not_delivered,
    commits_pass_trailing_transaction_markers,
    commits_pass_an_aborted_transaction_before_the_first_message,
}

const COMPACTED: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "0.01"),
    ("segment.ms", "200"),
    ("min.compaction.lag.ms", "0"),
    ("delete.retention.ms", "0"),
];

async fn commits_pass_compaction_gaps() -> TestResult {
    let setup = Setup::on(NODES.shared().await?, 1, COMPACTED).await?;
    let database = database().await?;
    let keyed =
        |number: usize| named(&format!("m{number:03}"), 0, Some(&format!("k{}", number % 7)), Some("v"));
    python_client::produce(&setup, &(0..40).map(keyed).collect::<Vec<_>>()).await?;
    let mut next = 40;
    // Each further record rolls the active segment, so that it can be compacted.
    let left = until("gaps", TIMEOUT, || {
        next += 1;
        let steps = vec![send(&setup.topic, &[keyed(next)]), read(&setup.topic)];
        let found = python_client::run(&setup, steps);
        async {
            let found = found.await.map_err(|error| error.to_string())?.remove(0);
            let has_gap = found.windows(2).any(|pair| offset(&pair[1]) > offset(&pair[0]) + 1);
            if has_gap { Ok(found) } else { Err(format!("{} records, no gap", found.len())) }
        }
    })
    .await;
    let last: Vec<String> =
        left.iter().map(|record| record["headers"][0][1].as_str().unwrap().to_owned()).collect();
    let handler = TestHandler::new(|_| Step::Apply);
    let member = start(&setup, setup.config(), &database, &handler, |consumer| consumer).await?;
    setup.until_no_lag().await;
    shut_down(member).await?;
    let effects = database.effects().await;
    assert!(last.last().is_some_and(|last| effects.contains_key(last)), "the last record has no effect");
    assert!(effects.values().all(|effects| *effects == 1), "{effects:?}");
    database.drop_schema().await;
    Ok(())
}

fn offset(record: &serde_json::Value) -> i64 {
    record["offset"].as_i64().unwrap()
}

fn named_all(ids: &[String]) -> Vec<serde_json::Value> {
    ids.iter().map(|id| named(id, 0, None, Some("v"))).collect()
}

async fn aborted_transactions_are_not_delivered() -> TestResult {
    let setup = Setup::new(1).await?;
    let topic = &setup.topic;
    let aborted: Vec<String> = (0..5).map(|number| format!("aborted-{number}")).collect();
    let steps = vec![
        transaction(topic, "commit", &named_all(&ids(0..5))),
        transaction(topic, "abort", &named_all(&aborted)),
        send(topic, &named_all(&ids(5..8))),
        transaction(topic, "commit", &named_all(&ids(8..12))),
        transaction(topic, "abort", &named_all(&aborted)),
        send(topic, &named_all(&ids(12..15))),
    ];
    python_client::run(&setup, steps).await?;
    let mut source = setup.source(setup.config()).await?;
    let taken = take(&mut source, 15).await;
    assert_eq!(taken.iter().map(|taken| id(&taken.message)).collect::<Vec<_>>(), ids(0..15));
    ack_confirmed(taken).await;
    assert!(take_all(&mut source).await?.is_empty());
    setup.until_no_lag().await;
    source.close().await?;
    Ok(())
}

/// Markers are not committed while an earlier message is unsettled.
async fn commits_pass_trailing_transaction_markers() -> TestResult {
    let setup = Setup::new(1).await?;
    let topic = &setup.topic;
    let steps = vec![
        transaction(topic, "commit", &named_all(&ids(0..3))),
        transaction(topic, "abort", &named_all(&ids(10..13))),
    ];
    python_client::run(&setup, steps).await?;
    let mut source = setup.source(setup.config()).await?;
    let mut taken = take(&mut source, 3).await;
    let open = taken.remove(1);
    ack_each(taken).await;
    assert!(take_all(&mut source).await?.is_empty());
    assert_eq!(setup.committed().await?[&0], 1, "committed past an unsettled message");
    assert_eq!(ack(open).await?, Settled::Confirmed);
    setup.until_no_lag().await;
    source.close().await?;
    Ok(())
}

async fn commits_pass_an_aborted_transaction_before_the_first_message() -> TestResult {
    let setup = Setup::new(1).await?;
    let steps = vec![transaction(&setup.topic, "abort", &named_all(&ids(0..3)))];
    python_client::run(&setup, steps).await?;
    let mut source = setup.source(setup.config()).await?;
    assert!(take_all(&mut source).await?.is_empty());
    setup.until_no_lag().await;
    setup.send(0, ["next"]).await?;
    assert_eq!(ack(take_one(&mut source).await).await?, Settled::Confirmed);
    setup.until_no_lag().await;
    source.close().await?;
    Ok(())
}
