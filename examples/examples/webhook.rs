//! Records each payment once, however often its webhook is sent.

use aftercommit::sql::{SqliteInbox, sqlx};
use aftercommit::{Deduplicator, Retention, shutdown_signal};
use axum::extract::{Json, State};
use axum::http::StatusCode;

#[derive(serde::Deserialize)]
struct Payment {
    id: String,
    cents: i64,
}

/// A real endpoint verifies the sender's signature first, or a forged request could use up an id.
async fn receive(
    State(inbox): State<Deduplicator<SqliteInbox>>,
    Json(payment): Json<Payment>,
) -> (StatusCode, &'static str) {
    let recorded = inbox.once(&payment.id, async |db| {
        sqlx::query("INSERT INTO payments VALUES ($1, $2)")
            .bind(&payment.id)
            .bind(payment.cents)
            .execute(db)
            .await?;
        Ok(())
    });
    match recorded.await.inspect_err(|error| eprintln!("{error:?}")) {
        Ok(Some(())) => (StatusCode::OK, "applied\n"),
        Ok(None) => (StatusCode::OK, "duplicate\n"),
        Err(error) if error.is_retryable() => (StatusCode::SERVICE_UNAVAILABLE, "try again\n"),
        Err(_) => (StatusCode::UNPROCESSABLE_ENTITY, "invalid\n"),
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let store = SqliteInbox::open("webhook.db", Default::default()).await?;
    store.migrate().await?;
    sqlx::query("CREATE TABLE IF NOT EXISTS payments (id TEXT, cents INTEGER)").execute(store.pool()).await?;
    let inbox =
        Deduplicator::builder(store, "payment-webhooks").retention(Retention::days(30)).start().await?;

    let app = axum::Router::new().route("/payments", axum::routing::post(receive)).with_state(inbox);
    let address = std::env::var("LISTEN").unwrap_or("127.0.0.1:8403".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("listening on http://{}/payments", listener.local_addr()?);
    Ok(axum::serve(listener, app).with_graceful_shutdown(shutdown_signal()).await?)
}
