//! PostgreSQL faults under a running consumer. Every message must end with one effect, and infrastructure faults must
//! not count as attempts.
//!
//! Needs the shared RabbitMQ (`cargo xtask services up rabbitmq`) and PostgreSQL installed.

mod cancelled;
mod commit;
mod conflicts;
mod connections;
mod duplicates;
mod fixture;
mod frozen;
mod handler_induced;
mod handlers;
mod settings;
mod shutdown;
