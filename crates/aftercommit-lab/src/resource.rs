/// A queue, topic or schema that a run created, described for manual cleanup. Contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Resource {
    /// What it is and where.
    pub(crate) what: String,
    /// The shell command that deletes it.
    pub(crate) command: String,
}

impl std::fmt::Display for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}; remove it with: {}", self.what, self.command)
    }
}
