//! The reports and operations as the program and the console use them.
//!
//! **This module is exempt from semver:** any release may change it.

pub use crate::consumers::ConsumerReport;
pub use crate::dead_letters::sources::UnreadSource;
pub use crate::erase::{EraseError, Eraser, Erasure};
pub use crate::events::{EventAction, EventSelection};
pub use crate::rebuild::{RebuildError, RebuildProgress};
pub use crate::recording::Recording;
pub use crate::retire::{RetireError, RetiredSource, Retirement};
pub use crate::source_records::SourceRecords;
pub use crate::status::recurring::{RecurringReport, RecurringState};
pub use crate::trace::Trace;

/// The database's startup checks and its status as findings, without a start.
pub mod doctor {
    pub use crate::doctor::{Level, OTHER_ROLE_FIX, Uses};
}

/// Numbers, ages and commands as the findings and the console write them.
pub mod text {
    pub use crate::text::{Age, Number, command};
}
