//! The TXT record of a challenge, and the names around it.

use hickory_proto::op::Message;
use hickory_proto::rr::{Name, RData};

/// What happens to one value of a TXT record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Add,
    Delete,
}

/// `text` is absolute, with or without its final dot.
pub fn absolute(text: &str) -> Option<Name> {
    let mut name = Name::from_ascii(text).ok()?.to_lowercase();
    name.set_fqdn(true);
    Some(name)
}

/// Formats a name for messages, without the final dot.
pub fn shown(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_owned()
}

/// The answers for `name` itself, without those for the target of a CNAME.
pub fn answers_for<'a>(response: &'a Message, name: &'a Name) -> impl Iterator<Item = &'a RData> {
    response
        .answers
        .iter()
        .filter(move |record| record.name == *name)
        .map(|record| &record.data)
}
