//! The certificates that `portcullis certs undo` and `certs accept` have named on one machine. In a
//! cluster, those commands annotate the Secret instead.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::Store;
use crate::objects::ObjectName;

/// The file in the state directory. The commands write it, and the gateway only reads it.
pub const FILE: &str = "certificate-decisions.json";

/// What an operator has said about a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Reject,
    Accept,
}

impl Decision {
    /// Returns the annotation that says the same on a Secret.
    pub fn annotation(self) -> &'static str {
        match self {
            Self::Reject => crate::objects::REJECT_CERTIFICATE,
            Self::Accept => crate::objects::ACCEPT_CERTIFICATE,
        }
    }

    pub fn setting(self) -> &'static str {
        match self {
            Self::Reject => "reject-certificates",
            Self::Accept => "accept-certificates",
        }
    }
}

/// Lists of serial numbers, written as in the annotations, by `NAMESPACE/NAME` of their source.
/// Other versions read this format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Decisions {
    rejected: BTreeMap<String, String>,
    accepted: BTreeMap<String, String>,
}

impl Decisions {
    /// Reads the file in `state_dir`. Without one, there are no decisions.
    pub fn read(state_dir: &Path) -> io::Result<Self> {
        match std::fs::read(state_dir.join(FILE)) {
            Ok(json) => Ok(serde_json::from_slice(&json)?),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }

    pub fn serials(&self, decision: Decision, source: &ObjectName) -> Option<&str> {
        let lists = match decision {
            Decision::Reject => &self.rejected,
            Decision::Accept => &self.accepted,
        };
        if lists.is_empty() {
            return None;
        }
        lists.get(&key(source)).map(String::as_str)
    }

    pub fn set(&mut self, decision: Decision, source: &ObjectName, serials: Option<String>) {
        let lists = match decision {
            Decision::Reject => &mut self.rejected,
            Decision::Accept => &mut self.accepted,
        };
        match serials {
            Some(serials) => lists.insert(key(source), serials),
            None => lists.remove(&key(source)),
        };
    }
}

fn key(source: &ObjectName) -> String {
    format!("{}/{}", source.namespace, source.name)
}

impl Store {
    pub fn decisions(&self) -> &Decisions {
        &self.decisions
    }

    /// Returns whether the decisions differ from the known ones.
    pub fn set_decisions(&mut self, decisions: Decisions) -> bool {
        let has_changed = self.decisions != decisions;
        self.decisions = decisions;
        self.changes.all_hosts |= has_changed;
        has_changed
    }
}
