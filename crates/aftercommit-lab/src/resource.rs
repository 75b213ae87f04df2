/// Something that a run made outside its folder, for a person who has to remove it. Without secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Resource {
    /// What it is and where.
    pub(crate) what: String,
    /// What is typed to remove it.
    pub(crate) command: String,
}

impl std::fmt::Display for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}; remove it with: {}", self.what, self.command)
    }
}

/// One word of a command, as a shell reads it.
#[must_use]
pub fn word(text: &str) -> String {
    aftercommit_diagnostics::shell_quote(text)
}
