//! The web console of aftercommit, as an axum router: find why a message failed, and replay it. `docs/guides/console.md` describes the pages.
//!
//! A service mounts it under its own path and authentication:
//!
//! ```no_run
//! use aftercommit_admin::Admin;
//! use aftercommit_console::{Access, Console, User};
//! use axum::{Router, extract::Request, middleware::map_request};
//!
//! # fn signed_in(_: &Request) -> Option<String> { None }
//! async fn identify(mut request: Request) -> Request {
//!     if let Some(name) = signed_in(&request) {
//!         request.extensions_mut().insert(User::new(name));
//!     }
//!     request
//! }
//!
//! # fn example(admin: Admin) -> Router {
//! let console = Console::new(admin, Access::delegated()).allow_host("shop.internal");
//! Router::new().nest_service("/admin/messages", console.router().layer(map_request(identify)))
//! # }
//! ```
//!
//! All links are relative and the database has all state, so it also works behind a proxy that changes the path, and on several
//! instances behind a load balancer.

mod access;
mod content;
mod error;
mod format;
mod guard;
mod mount;
mod pages;
mod reads;
mod request;

use std::sync::Arc;

use aftercommit_admin::Admin;
use aftercommit_core::{BoxFuture, Finding};
use axum::Router;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use access::{Access, User};
/// The version of axum that the router belongs to.
pub use axum;
pub use mount::PathPrefix;

type Doctor = Arc<dyn Fn() -> BoxFuture<'static, Vec<Finding>> + Send + Sync>;

/// The console of one database.
#[non_exhaustive]
pub struct Console {
    admin: Admin,
    access: Access,
    hosts: Vec<String>,
    is_read_only: bool,
    name: String,
    prefix: PathPrefix,
    doctor: Option<Doctor>,
    reads: reads::Reads,
    /// The changes in progress, and what stops them.
    changes: TaskTracker,
    stop: CancellationToken,
}

impl Console {
    /// Creates a console. It reads the database only for a request. Its pages show an error until the database's role has passed the
    /// [check](Admin::check) for an operator, or for a reader if the console is [read-only](Self::read_only).
    #[must_use]
    pub fn new(admin: Admin, access: Access) -> Self {
        let clock = admin.clone();
        let reads = reads::Reads::new(Arc::new(move || {
            let clock = clock.clone();
            Box::pin(async move { drop(clock.now().await) })
        }));
        Self {
            admin,
            access,
            hosts: Vec::new(),
            is_read_only: false,
            name: String::new(),
            doctor: None,
            prefix: PathPrefix::default(),
            reads,
            changes: TaskTracker::new(),
            stop: CancellationToken::new(),
        }
    }

    /// Accepts requests for this host name, with any port unless it has one. By default, only `localhost` and IP addresses are
    /// accepted, which prevents DNS rebinding.
    #[must_use]
    pub fn allow_host(mut self, host: impl Into<String>) -> Self {
        self.hosts.push(host.into());
        self
    }

    /// Serves the console under this path, for a proxy that does not remove it: `console.path_prefix("/ops".parse()?)`.
    #[must_use]
    pub fn path_prefix(mut self, prefix: PathPrefix) -> Self {
        self.prefix = prefix;
        self
    }

    /// Refuses every change, for all users.
    #[must_use]
    pub const fn read_only(mut self, is_read_only: bool) -> Self {
        self.is_read_only = is_read_only;
        self
    }

    /// Sets the name that every page shows, such as the database's.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Replaces the checks of the doctor page, for example to add [`Broker::diagnose`](aftercommit_core::Broker::diagnose). By default,
    /// it checks the database.
    #[must_use]
    pub fn doctor<F: Future<Output = Vec<Finding>> + Send + 'static>(
        mut self,
        check: impl Fn() -> F + Send + Sync + 'static,
    ) -> Self {
        self.doctor = Some(Arc::new(move || Box::pin(check())));
        self
    }

    /// Returns the router. Mount it with `nest_service`, which also accepts the path with a trailing slash.
    ///
    /// `healthz` and `readyz` respond with `ok` to anyone, on any host name.
    pub fn router(self) -> Router {
        let console = Arc::new(self);
        let pages = pages::routes().with_state(Arc::clone(&console));
        mount::mount(guard::protect(pages, Arc::clone(&console)), &console.prefix)
    }

    /// Serves the console until `stop` is cancelled, and then stops the changes in progress after their current batch.
    ///
    /// # Errors
    /// If the listener fails.
    ///
    /// # Cancel safety
    /// If dropped, the changes in progress continue in the background.
    pub fn serve(
        mut self,
        listener: TcpListener,
        stop: CancellationToken,
    ) -> BoxFuture<'static, std::io::Result<()>> {
        self.stop = stop.clone();
        let (changes, router) = (self.changes.clone(), self.router());
        Box::pin(async move {
            // Not axum's graceful shutdown, which an idle browser connection can delay indefinitely.
            let served = stop.run_until_cancelled(axum::serve(listener, router).into_future()).await;
            changes.close();
            changes.wait().await;
            served.unwrap_or(Ok(()))
        })
    }
}

impl std::fmt::Debug for Console {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Console")
            .field("name", &self.name)
            .field("access", &self.access)
            .finish_non_exhaustive()
    }
}
