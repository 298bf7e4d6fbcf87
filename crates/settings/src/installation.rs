//! The name of one gateway among several in a namespace.

use super::Settings;

impl Settings {
    /// The start of the names of the Secrets that the gateway creates. Each gateway in a namespace
    /// has its own leader election, so it is taken from there.
    pub fn installation_name(&self) -> &str {
        let election = &self.election_id;
        election.strip_suffix("-leader").unwrap_or(election)
    }
}
