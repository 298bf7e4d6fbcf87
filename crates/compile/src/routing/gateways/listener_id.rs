use std::fmt;

use portcullis_store::routes::gateway::ObjectKey;

/// A listener, by its Gateway or ListenerSet and its name there.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ListenerId {
    pub parent: ObjectKey,
    pub name: String,
}

impl fmt::Display for ListenerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.parent.0, self.parent.1, self.name)
    }
}
