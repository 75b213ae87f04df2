//! Several processes on one file.

use std::collections::HashSet;
use std::time::Duration;

use aftercommit_core::Broker as _;
use rustix::process::Signal;
use sqlx::ConnectOptions as _;
use sqlx::sqlite::SqliteConnectOptions;
use test_support::until::until;
use tokio::time::{sleep, timeout};

use crate::TestResult;
use crate::fixture::{BUSY_TIMEOUT, Fixture, Process, TIMEOUT, config, subscription};

/// A worker is killed three times with deliveries in flight; the next one receives what was unsettled.
pub(crate) async fn killed() -> TestResult {
    let fixture = Fixture::new().await;
    fixture.publish(0..3000).await;
    let mut unsettled = 0;
    for round in 1..=3 {
        let worker = fixture.start("worker");
        fixture.until_effects(round * 100).await;
        worker.kill().await;
        unsettled += fixture.queue.depth("orders").await?.unsettled;
    }
    assert!(unsettled > 0, "no worker was killed with deliveries in flight");
    let _last = fixture.start("worker");
    fixture.until_empty().await;
    fixture.assert_each_once(3000).await;
    Ok(())
}

/// Producers and consumers are killed twelve times at arbitrary points. Every acknowledged publish has exactly one
/// effect.
pub(crate) async fn killed_anywhere() -> TestResult {
    let fixture = Fixture::new().await;
    let mut confirmed = Vec::new();
    let mut workers = vec![fixture.start("worker"), fixture.start("worker")];
    let mut producers = vec![fixture.start("producer"), fixture.start("producer")];
    for round in 1..=6 {
        let mut producer = producers.remove(0);
        // A varying number of confirms, so that the kill hits different points in a round of ten.
        for _ in 0..(17 * round) {
            confirmed.push(producer.line().await);
        }
        confirmed.extend(producer.kill_and_drain().await);
        producers.push(fixture.start("producer"));
        fixture.until_effects(30 * round).await;
        workers.remove(0).kill().await;
        workers.push(fixture.start("worker"));
    }
    for producer in producers {
        confirmed.extend(producer.kill_and_drain().await);
    }
    // A line truncated by the kill does not count as an acknowledgement.
    confirmed.retain(|id| id.split('-').count() == 3 && id.split('-').all(|part| !part.is_empty()));
    fixture.until_empty().await;
    let effects = fixture.ids().await;
    let distinct: HashSet<_> = effects.iter().cloned().collect();
    assert_eq!(effects.len(), distinct.len(), "duplicate effects");
    let lost: Vec<_> = confirmed.iter().filter(|id| !distinct.contains(*id)).collect();
    assert!(lost.is_empty(), "{} of {} confirmed publishes are lost: {lost:?}", lost.len(), confirmed.len());
    fixture.assert_no_failures().await;
    Ok(())
}

/// Frozen between its commit and its ack, until another consumer has discarded the message as a duplicate.
pub(crate) async fn frozen() -> TestResult {
    let fixture = Fixture::new().await;
    let mut delayed = fixture.start("delayed-ack");
    delayed.expect_line("ready").await;
    fixture.publish(0..1).await;
    delayed.expect_line("committed").await;
    fixture.freeze(&delayed).await;
    let _other = fixture.start("worker");
    fixture.until_empty().await;
    fixture.publish(1..2).await;
    fixture.until_effects(2).await;
    delayed.signal(Signal::CONT);
    delayed.prompt().await;
    delayed.expect_line("settled").await;
    fixture.until_empty().await;
    fixture.assert_each_once(2).await;
    Ok(())
}

pub(crate) async fn lost() -> TestResult {
    let fixture = Fixture::new().await;
    fixture.publish(0..1).await;
    let mut holder = fixture.start("holder");
    holder.expect_line("holding").await;
    fixture.freeze(&holder).await;
    let mut source = fixture.queue.source(&subscription()).await?;
    let taken = timeout(TIMEOUT, source.recv(1)).await??;
    holder.signal(Signal::CONT);
    holder.prompt().await;
    holder.expect_line("lost").await;
    assert_eq!(fixture.queue.depth("orders").await?.total(), 1, "a stale acker settled the message");
    drop(taken);
    Ok(())
}

/// Two consumers share an inbox, with handlers that read before they write. Another process prunes continuously, and a
/// fifth holds the inbox's write lock for three seconds, then the queue's.
pub(crate) async fn lock_contention() -> TestResult {
    let fixture = Fixture::new().await;
    let mut workers = [fixture.start("counted"), fixture.start("counted")];
    let mut pruner = fixture.start("pruner");
    fixture.publish(0..1500).await;
    fixture.until_effects(500).await;
    let mut locker = fixture.start("locker");
    locker.expect_line("locked").await;
    let before = fixture.effects().await;
    // Leaves enough work for during and after the lock, whatever the progress so far.
    fixture.publish(1500..3000).await;
    let pruned = pruner.number("rounds").await;
    locker.expect_line("free").await;
    fixture.until_effects(before + 1000).await;
    let mut holder =
        SqliteConnectOptions::new().filename(fixture.file()).busy_timeout(BUSY_TIMEOUT).connect().await?;
    sqlx::raw_sql("BEGIN IMMEDIATE").execute(&mut holder).await?;
    sleep(Duration::from_secs(3)).await;
    sqlx::raw_sql("COMMIT").execute(&mut holder).await?;
    fixture.publish(3000..5000).await;
    fixture.until_empty().await;
    fixture.assert_each_once(5000).await;
    let mut calls = 0;
    for worker in &mut workers {
        calls += worker.number("calls").await;
    }
    assert_eq!(calls, 5000, "handlers were called again after a conflict");
    // A low threshold: on a busy machine the pruner rarely gets the lock between the two workers.
    assert!(pruner.number("rounds").await > pruned + 20, "pruning stalled");
    Ok(())
}

pub(crate) async fn concurrent_creation() -> TestResult {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("queue.db");
    let mut creators: Vec<_> =
        (0..6).map(|_| Process::start("creator", std::slice::from_ref(&file))).collect();
    for creator in &mut creators {
        creator.prompt().await;
    }
    for creator in &mut creators {
        creator.expect_line("created").await;
    }
    let queue = aftercommit_sqlqueue::SqlQueue::connect(config(&file)).await?;
    until("everything is declared", TIMEOUT, async || queue.check(&subscription()).await.unwrap().is_empty())
        .await;
    Ok(())
}
