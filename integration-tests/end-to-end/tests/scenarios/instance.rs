//! A running service.

use aftercommit::{Service, ServiceError, ServiceHandle};
use aftercommit_end_to_end::until::TIMEOUT;
use aftercommit_sql::PgInbox;
use tokio::task::JoinHandle;
use tokio::time::timeout;

pub(crate) struct Instance {
    pub(crate) handle: ServiceHandle,
    task: JoinHandle<Result<(), ServiceError>>,
}

impl Instance {
    pub(crate) async fn start(service: Service<PgInbox>) -> Self {
        Self::spawn(service).started().await
    }

    pub(crate) fn spawn(service: Service<PgInbox>) -> Self {
        Self { handle: service.handle(), task: tokio::spawn(service.run()) }
    }

    pub(crate) async fn started(self) -> Self {
        let mut instance = self;
        let has_started = timeout(TIMEOUT, instance.handle.started()).await;
        assert!(has_started.is_ok(), "{:?}", instance.handle.not_ready());
        assert!(has_started.unwrap(), "{:?}", (&mut instance.task).await);
        instance
    }

    pub(crate) async fn stop(self) {
        self.handle.shut_down();
        timeout(TIMEOUT, self.task).await.unwrap().unwrap().unwrap();
    }
}
