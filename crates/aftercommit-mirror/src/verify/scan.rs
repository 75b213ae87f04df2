//! Reads both tables in the order of their keys, and matches their rows.
//!
//! The orders may disagree, as under different collations. So a row without a match is only a suspect, which is then looked up.

use std::collections::HashMap;

use aftercommit::sql::sqlx;
use aftercommit_diagnostics::command::CommandError;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::recheck::Recheck;
use super::{COPY, ORIGINAL, Side, Tables, read_failed};
use crate::target::reader::{Cells, TextRow};

const FIRST_PAGE_ROWS: usize = 100;
const MAX_PAGE_ROWS: usize = 10_000;
const MAX_PAGE_BYTES: usize = 2 << 20;

/// For each table's unmatched rows. While the orders agree, there is about one page of them.
const MAX_UNMATCHED_BYTES: usize = 3 * MAX_PAGE_BYTES;

type Page = Result<Vec<TextRow>, sqlx::Error>;

struct Scan {
    pages: mpsc::Receiver<Page>,
    is_finished: bool,
    unmatched: HashMap<Cells, Cells>,
    unmatched_bytes: usize,
    /// The rows so far, except those that the other table lacks. Keeping it equal keeps the scans at the same keys.
    shared: usize,
}

pub(super) async fn run(tables: &Tables, recheck: &mut Recheck<'_>) -> Result<(), CommandError> {
    let mut tasks = JoinSet::new();
    let mut scans = tables.sides.clone().map(|side| {
        let (sender, pages) = mpsc::channel(1);
        tasks.spawn(read(side, sender));
        Scan { pages, is_finished: false, unmatched: HashMap::new(), unmatched_bytes: 0, shared: 0 }
    });
    loop {
        let unfinished = [ORIGINAL, COPY].into_iter().filter(|side| !scans[*side].is_finished);
        let Some(side) = unfinished.min_by_key(|side| scans[*side].shared) else { break };
        // Only an empty page is the end, so a task that has failed cannot shorten a table.
        let page = scans[side].pages.recv().await.unwrap_or(Err(sqlx::Error::WorkerCrashed));
        let page = page.map_err(read_failed(side))?;
        scans[side].is_finished = page.is_empty();
        scans[side].shared += page.len();
        recheck.count_rows(side, page.len());
        let mut different = Vec::new();
        for row in page {
            let Some((key, values)) = scans[1 - side].unmatched.remove_entry(&row.key) else {
                scans[side].unmatched_bytes += row.size();
                scans[side].unmatched.insert(row.key, row.values);
                continue;
            };
            let other = TextRow { key, values };
            scans[1 - side].unmatched_bytes -= other.size();
            let [original, copy] = if side == ORIGINAL { [row, other] } else { [other, row] };
            if !is_equal(tables, &original.values, &copy.values) {
                different.push(original.key);
            }
        }
        recheck.add(ORIGINAL, different).await?;
        if scans[side].unmatched_bytes > MAX_UNMATCHED_BYTES {
            look_up(side, &mut scans[side], recheck).await?;
        }
    }
    for (side, scan) in scans.iter_mut().enumerate() {
        look_up(side, scan, recheck).await?;
    }
    Ok(())
}

fn is_equal(tables: &Tables, original: &Cells, copy: &Cells) -> bool {
    let mut cells = tables.columns[tables.key_len..].iter().zip(original.iter().zip(copy.iter()));
    original == copy || cells.all(|(column, (original, copy))| column.is_equal(original, copy))
}

async fn look_up(side: usize, scan: &mut Scan, recheck: &mut Recheck<'_>) -> Result<(), CommandError> {
    scan.unmatched_bytes = 0;
    let keys = Vec::from_iter(scan.unmatched.drain().map(|(key, _)| key));
    scan.shared -= recheck.add(side, keys).await?;
    Ok(())
}

/// Sends a table's pages, and then an empty one.
async fn read(Side { reader, selection }: Side, pages: mpsc::Sender<Page>) {
    let mut cursor = Vec::new();
    let mut limit = FIRST_PAGE_ROWS;
    loop {
        let mut rows = Vec::with_capacity(limit);
        let mut bytes = 0;
        let mut keep = |row: TextRow| {
            let has_room = bytes < MAX_PAGE_BYTES;
            if has_room {
                bytes += row.size();
                rows.push(row);
            }
            has_room
        };
        let scanned = reader.scan(&selection, &mut cursor, limit, &mut keep).await;
        // A little below the size, because rows that do not fit are read again.
        limit = (rows.len() * (MAX_PAGE_BYTES / 10 * 9) / bytes.max(1)).clamp(1, MAX_PAGE_ROWS);
        let is_last = scanned.is_err() || rows.is_empty();
        if pages.send(scanned.map(|()| rows)).await.is_err() || is_last {
            return;
        }
    }
}
