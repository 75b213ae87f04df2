//! Several processes on one file.

use std::collections::HashSet;
use std::time::Duration;

use aftercommit_core::Broker as _;
use rustix::process::Signal;
use sqlx::ConnectOptions as _;
use sqlx::sqlite::SqliteConnectOptions;
use tokio::time::{sleep, timeout};

use crate::Done;
use crate::world::{BUSY, PATIENCE, Process, World, config, subscription, until};

/// A worker is killed three times with deliveries in flight; the next one receives what was unsettled.
pub(crate) async fn killed() -> Done {
    let world = World::new().await;
    world.publish(0..3000).await;
    let mut out = 0;
    for round in 1..=3 {
        let worker = world.start("worker");
        world.until_effects(round * 100).await;
        worker.kill().await;
        out += world.queue.depth("orders").await?.unsettled;
    }
    assert!(out > 0, "no worker was killed with deliveries in flight");
    let _last = world.start("worker");
    world.until_empty().await;
    world.assert_each_once(3000).await;
    Ok(())
}

/// Producers and consumers are killed twelve times at arbitrary points. Every acknowledged publish has exactly one
/// effect.
pub(crate) async fn killed_anywhere() -> Done {
    let world = World::new().await;
    let mut confirmed = Vec::new();
    let mut workers = vec![world.start("worker"), world.start("worker")];
    let mut producers = vec![world.start("producer"), world.start("producer")];
    for round in 1..=6 {
        let mut producer = producers.remove(0);
        // A varying number of confirms, so that the kill hits different points in a round of ten.
        for _ in 0..(17 * round) {
            confirmed.push(producer.line().await);
        }
        confirmed.extend(producer.kill_and_drain().await);
        producers.push(world.start("producer"));
        world.until_effects(30 * round).await;
        workers.remove(0).kill().await;
        workers.push(world.start("worker"));
    }
    for producer in producers {
        confirmed.extend(producer.kill_and_drain().await);
    }
    // A line truncated by the kill does not count as an acknowledgement.
    confirmed.retain(|id| id.split('-').count() == 3 && id.split('-').all(|part| !part.is_empty()));
    world.until_empty().await;
    let effects = world.ids().await;
    let different: HashSet<_> = effects.iter().cloned().collect();
    assert_eq!(effects.len(), different.len(), "duplicate effects");
    let lost: Vec<_> = confirmed.iter().filter(|id| !different.contains(*id)).collect();
    assert!(lost.is_empty(), "{} of {} confirmed publishes are lost: {lost:?}", lost.len(), confirmed.len());
    world.assert_no_failures().await;
    Ok(())
}

/// Frozen between its commit and its ack, until another consumer has discarded the message as a duplicate.
pub(crate) async fn frozen() -> Done {
    let world = World::new().await;
    let mut hesitant = world.start("hesitant");
    hesitant.expect_line("ready").await;
    world.publish(0..1).await;
    hesitant.expect_line("committed").await;
    world.freeze(&hesitant).await;
    let _other = world.start("worker");
    world.until_empty().await;
    world.publish(1..2).await;
    world.until_effects(2).await;
    hesitant.signal(Signal::CONT);
    hesitant.prompt().await;
    hesitant.expect_line("settled").await;
    world.until_empty().await;
    world.assert_each_once(2).await;
    Ok(())
}

pub(crate) async fn lost() -> Done {
    let world = World::new().await;
    world.publish(0..1).await;
    let mut holder = world.start("holder");
    holder.expect_line("holding").await;
    world.freeze(&holder).await;
    let mut source = world.queue.source(&subscription()).await?;
    let taken = timeout(PATIENCE, source.recv(1)).await??;
    holder.signal(Signal::CONT);
    holder.prompt().await;
    holder.expect_line("lost").await;
    assert_eq!(world.queue.depth("orders").await?.total(), 1, "a stale acker settled the message");
    drop(taken);
    Ok(())
}

/// Two consumers share an inbox, with handlers that read before they write. Another process prunes continuously, and a
/// fifth holds the inbox's write lock for three seconds, then the queue's.
pub(crate) async fn h09() -> Done {
    let world = World::new().await;
    let mut workers = [world.start("counted"), world.start("counted")];
    let mut pruner = world.start("pruner");
    world.publish(0..1500).await;
    world.until_effects(500).await;
    let mut locker = world.start("locker");
    locker.expect_line("locked").await;
    let before = world.effects().await;
    // Leaves enough work for during and after the lock, whatever the progress so far.
    world.publish(1500..3000).await;
    let pruned = pruner.number("rounds").await;
    locker.expect_line("free").await;
    world.until_effects(before + 1000).await;
    let mut holder = SqliteConnectOptions::new().filename(world.file()).busy_timeout(BUSY).connect().await?;
    sqlx::raw_sql("BEGIN IMMEDIATE").execute(&mut holder).await?;
    sleep(Duration::from_secs(3)).await;
    sqlx::raw_sql("COMMIT").execute(&mut holder).await?;
    world.publish(3000..5000).await;
    world.until_empty().await;
    world.assert_each_once(5000).await;
    let mut calls = 0;
    for worker in &mut workers {
        calls += worker.number("calls").await;
    }
    assert_eq!(calls, 5000, "handlers were called again after a conflict");
    // A low threshold: on a busy machine the pruner rarely gets the lock between the two workers.
    assert!(pruner.number("rounds").await > pruned + 20, "pruning stalled");
    Ok(())
}

pub(crate) async fn made_at_once() -> Done {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("queue.db");
    let mut makers: Vec<_> = (0..6).map(|_| Process::start("maker", std::slice::from_ref(&file))).collect();
    for maker in &mut makers {
        maker.prompt().await;
    }
    for maker in &mut makers {
        maker.expect_line("made").await;
    }
    let queue = aftercommit_sqlqueue::SqlQueue::connect(config(&file)).await?;
    until("everything is declared", async || queue.check(&subscription()).await.unwrap().is_empty()).await;
    Ok(())
}
