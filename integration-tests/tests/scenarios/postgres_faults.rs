//! PostgreSQL faults under a running consumer. Every message must end with one effect, and infrastructure faults must
//! not count as attempts.
//!
//! Needs the shared RabbitMQ (`cargo xtask services up rabbitmq`) and PostgreSQL installed.

mod blamed;
mod cancelled;
mod commit;
mod conflicts;
mod connections;
mod duplicates;
mod frozen;
mod handlers;
mod settings;
mod stage;
mod stopped;
