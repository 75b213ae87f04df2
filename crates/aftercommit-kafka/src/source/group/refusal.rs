//! Explains why the coordinator refuses a member. The client keeps trying to join.

use rdkafka::error::RDKafkaErrorCode as Code;

use crate::error::code_text;
use crate::source::settings::{SourceSettings, assignor};

pub(super) fn explain(settings: &SourceSettings, code: Code) -> String {
    let fix = match code {
        Code::InconsistentGroupProtocol => &format!(
            "its members do not offer the assignor {}: stop them, or set assignor or partition.assignment.strategy to theirs",
            assignor(&settings.config)
        ),
        Code::InvalidSessionTimeout => {
            "set session_timeout between the broker's group.min.session.timeout.ms and group.max.session.timeout.ms"
        }
        Code::GroupMaxSizeReached => "run fewer members, or raise the broker's group.max.size",
        Code::InvalidGroupId | Code::GroupIdNotFound => {
            "set group to the name of a consumer group, or to an unused name"
        }
        _ => "see the log of the group's coordinator",
    };
    format!("failed to join the group {}: {}; {fix}", settings.group, code_text(code))
}
