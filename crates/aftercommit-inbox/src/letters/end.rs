/// Why there are no more letters to look at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum End {
    /// Nothing came for a while ([`DeadLetters::silence`](super::DeadLetters::silence)), and the broker reports no more: these
    /// were all, except those that another reader holds.
    Silence,
    /// As many were there as the [`Filter`](super::Filter) allows. There may be more.
    Limit,
    /// As many are left where they are as may be ([`DeadLetters::look_at`](super::DeadLetters::look_at)). There may be more.
    Full,
}
