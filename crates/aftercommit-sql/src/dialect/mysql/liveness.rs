//! A [`LivenessLock`] in MySQL: a named lock on a connection of its own.

use std::convert::Infallible;
use std::time::Duration;

use aftercommit_core::driver::backoff::delay;
use sqlx::mysql::{MySqlConnectOptions, MySqlPool};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Connection as _, Row as _};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::liveness::{LivenessLock, LockId, LockState, MAX_RECONNECT_DELAY};
use crate::timeout::with_timeout;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The server does not announce that it has closed a connection.
const PING_INTERVAL: Duration = Duration::from_secs(1);

const FIRST_RECONNECT: Duration = Duration::from_millis(250);

pub(super) fn hold(pool: &MySqlPool, id: LockId) -> LivenessLock {
    let (state, receiver) = watch::channel(LockState::Pending);
    let pool = pool.clone();
    let task = tokio::spawn(async move {
        let mut failures = 0;
        while !pool.is_closed() {
            let Ok(Err(error)) =
                pool.close_event().do_until(hold_once(&pool.connect_options(), id, &state)).await
            else {
                return;
            };
            tracing::debug!(%error, "failed to hold the lock that shows that this process runs");
            let had_lock = state.send_replace(LockState::Lost) != LockState::Lost;
            failures = if had_lock { 0 } else { failures + 1 };
            sleep(delay(failures, FIRST_RECONNECT, MAX_RECONNECT_DELAY)).await;
        }
    });
    LivenessLock::new(id, receiver, AbortOnDrop(task))
}

pub(super) fn is_free(id: LockId) -> String {
    format!("is_free_lock('aftercommit {id}')")
}

async fn hold_once(
    server: &MySqlConnectOptions,
    id: LockId,
    state: &watch::Sender<LockState>,
) -> Result<Infallible, sqlx::Error> {
    let mut conn = with_timeout(TIMEOUT, server.connect()).await?;
    // The server then ends the session of a frozen process or a failed host. An earlier connection may keep the lock until then.
    let sql = format!("SET SESSION wait_timeout = 30; SELECT get_lock('aftercommit {id}', 5) <=> 1");
    let row = with_timeout(TIMEOUT, sqlx::raw_sql(AssertSqlSafe(sql)).fetch_one(&mut conn)).await?;
    if !row.try_get_unchecked::<bool, _>(0)? {
        return Err(sqlx::Error::Protocol("an earlier connection still has the lock".to_owned()));
    }
    state.send_modify(|state| *state = state.taken());
    loop {
        sleep(PING_INTERVAL).await;
        with_timeout(TIMEOUT, conn.ping()).await?;
    }
}

struct AbortOnDrop(tokio::task::JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
