//! A default that a deployed consumer does not take by itself.

/// A setting that a recorded consumer must state, because its default would change what happens to the consumer's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    /// What the default would do, such as "its inbox records would be pruned after 7 days".
    pub effect: String,
    /// The line that keeps the consumer as it has run, and where to add it.
    pub keep: String,
    /// The line that accepts the default, or the step after which it is safe.
    pub accept: String,
}

impl Choice {
    /// Adds those of `more` that `choices` lacks. The sources of one consumer share most of their choices.
    pub fn add_new(choices: &mut Vec<Self>, more: Vec<Self>) {
        for choice in more {
            if !choices.contains(&choice) {
                choices.push(choice);
            }
        }
    }
}

impl std::fmt::Display for Choice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}: to continue as before, add {}; to accept that, {}",
            self.effect, self.keep, self.accept
        )
    }
}
