//! A reason why a host does not work for its clients.

use std::hash::Hash;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{ObjectRef, Reason};
use portcullis_base::names::object::ServicePortRef;

use serde::{Deserialize, Serialize};
use time::macros::format_description;

/// The symptom of a host whose spare is due but cannot be issued.
pub const NO_SPARE: &str = "Spare not issued";

/// How well a host or port serves its clients, ordered from worst to best.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum ServingState {
    /// Clients get an error, at least on one path.
    Fails,
    /// Some requests fail, or all will unless the cause is fixed.
    Degraded,
    #[default]
    Works,
}

/// A fault with its effect on clients, its cause and its fix.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServingProblem {
    pub state: ServingState,
    /// A CamelCase word, taken from the diagnostic if there is one.
    pub reason: Reason,
    /// Effect on clients, such as `503 response`.
    pub symptom: &'static str,
    /// The object to fix.
    pub object: Option<ObjectRef>,
    pub message: String,
    pub repair: Instructions,
    pub since: Timestamp,
    /// The port of the Service in `object`, if the fault is one of its endpoints.
    pub port: Option<ServicePortRef>,
}

/// A fix, in the words and commands that suit how the gateway was started.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Instructions {
    pub text: String,
    /// Commands or a manifest to copy.
    pub code: String,
}

impl ServingProblem {
    /// Returns a sort key that puts the worst first, and a cause before its symptoms.
    pub fn rank(&self) -> (ServingState, bool) {
        (self.state, !is_underlying(self.reason))
    }

    /// Whether the problem was found in the last minute's responses, and so has no known cause.
    pub fn is_from_responses(&self) -> bool {
        matches!(
            self.reason,
            Reason::ServerErrors | Reason::RequestsAbandoned | Reason::ResponsesSlow
        )
    }

    /// Returns a key that is equal for the hosts that one row can describe.
    pub fn group(&self) -> impl Ord + Hash + Copy {
        // A Gateway or an Ingress can have several Secrets, each with its own missed renewal.
        let is_about_secret = self.reason == Reason::RenewalMissed || self.symptom == NO_SPARE;
        let repair = is_about_secret.then_some(&self.repair);
        // Without an object in common, only the kind of fix shows that a cause is the same.
        let kind_of_fix = self.object.is_none().then_some(&self.repair.text);
        let advice = (kind_of_fix, repair);
        let place = (&self.object, &self.port);
        (self.state, self.reason, place, self.symptom, advice)
    }

    /// Returns a text that is equal for all hosts that the same fault affects.
    pub fn cause(&self) -> String {
        match (&self.object, &self.port) {
            (Some(object), Some(port)) => format!("{} {object}:{port}", self.reason),
            (Some(object), None) => format!("{} {object}", self.reason),
            (None, _) => self.reason.to_string(),
        }
    }
}

/// Whether `reason` is a fault in something that the gateway depends on. Such faults cause other
/// problems, so they are listed first.
pub fn is_underlying(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::ClockWrong
            | Reason::MemoryLimit
            | Reason::NameNotResolved
            | Reason::NotWatched
            | Reason::StaleObjects
            | Reason::Unreadable
    )
}

/// Adds a capital letter and a full stop, which some diagnostic messages lack.
pub fn sentence(message: &str) -> String {
    let mut text = message.trim_end_matches('.').to_owned();
    if !text.ends_with('?') {
        text.push('.');
    }
    let starts_with_word = message
        .split(' ')
        .next()
        .is_some_and(|word| word.chars().all(char::is_alphabetic));
    if starts_with_word && let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

/// Formats a time for the page and the commands, where seconds would only distract.
pub fn date(time: Timestamp) -> String {
    let format = format_description!("[year]-[month]-[day] [hour]:[minute] UTC");
    time.to_date_time()
        .and_then(|time| time.format(format).ok())
        .unwrap_or_else(|| time.to_string())
}

/// Formats a count with its noun, such as `1 host` or `10,000 hosts`.
pub fn plural(count: usize, noun: &str) -> String {
    let mut digits = count.to_string();
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    format!("{digits} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sentences_keep_the_case_of_names() {
        assert_eq!(sentence("the Secret is missing"), "The Secret is missing.");
        assert_eq!(sentence("shop.example uses it."), "shop.example uses it.");
    }

    #[test]
    fn counts_have_separators() {
        let texts = [1, 999, 1000, 1_234_567].map(|count| plural(count, "host"));
        assert_eq!(
            texts,
            ["1 host", "999 hosts", "1,000 hosts", "1,234,567 hosts"]
        );
    }
}
