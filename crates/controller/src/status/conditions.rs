//! Conditions in the status of objects.

use std::borrow::Cow;
use std::hash::{Hash, Hasher};

use k8s_openapi::jiff::Timestamp;
use portcullis_compile::routing::gateways::assessments;
use portcullis_compile::routing::gateways::assessments::{
    ACCEPTED, CLOSED, HOST_CONFLICT, PROGRAMMED, RESOLVED_REFS,
};
use serde_json::{Value, json};

/// Types that this gateway writes into objects of the Gateway API.
const TYPES: [&str; 9] = [
    ACCEPTED,
    "Conflicted",
    "InsecureFrontendValidationMode",
    "OverlappingTLSConfig",
    "PartiallyInvalid",
    PROGRAMMED,
    RESOLVED_REFS,
    HOST_CONFLICT,
    CLOSED,
];

/// A condition without its type. Comparison ignores the time of the last transition.
#[derive(Clone, Debug)]
pub(super) struct StatusCondition {
    /// `status`: `True` or `False`; `None` is `Unknown`.
    pub holds: Option<bool>,
    pub reason: Cow<'static, str>,
    pub message: Box<str>,
    /// `metadata.generation` to which the condition applies.
    pub observed_generation: i64,
    /// `lastTransitionTime` as the API server returned it; `None` before it is written.
    pub since: Option<Timestamp>,
}

impl PartialEq for StatusCondition {
    fn eq(&self, other: &Self) -> bool {
        self.content() == other.content()
    }
}

impl Hash for StatusCondition {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.content().hash(state);
    }
}

impl StatusCondition {
    fn content(&self) -> (Option<bool>, &str, &str, i64) {
        (
            self.holds,
            &self.reason,
            &self.message,
            self.observed_generation,
        )
    }

    /// Returns the condition of type `name`.
    pub fn find(conditions: &Value, name: &'static str) -> Option<Self> {
        let found = conditions
            .as_array()?
            .iter()
            .find(|condition| condition["type"] == name)?;
        let text = |key| found[key].as_str().unwrap_or_default();

        Some(Self {
            holds: match found["status"].as_str() {
                Some("True") => Some(true),
                Some("False") => Some(false),
                _ => None,
            },
            // Most reasons repeat the type.
            reason: if text("reason") == name {
                name.into()
            } else {
                text("reason").to_owned().into()
            },
            message: text("message").into(),
            observed_generation: found["observedGeneration"].as_i64().unwrap_or_default(),
            since: text("lastTransitionTime").parse().ok(),
        })
    }

    /// Returns the entry of type `name`. The transition time of `before` is kept if the status is
    /// the same.
    pub fn to_json(&self, name: &str, before: Option<&Self>) -> Value {
        let unchanged = before.filter(|before| before.holds == self.holds);
        let since = unchanged.and_then(|before| before.since);
        json!({
            "type": name,
            "status": match self.holds {
                Some(true) => "True",
                Some(false) => "False",
                None => "Unknown",
            },
            "reason": self.reason,
            "message": self.message,
            "observedGeneration": self.observed_generation,
            "lastTransitionTime": since.unwrap_or_else(Timestamp::now).to_string(),
        })
    }
}

/// The entries of one list that have one of [`TYPES`], in that order.
#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(super) struct StatusConditions(Box<[(&'static str, StatusCondition)]>);

impl StatusConditions {
    pub fn read(list: &Value) -> Self {
        Self(
            TYPES
                .into_iter()
                .filter_map(|name| Some((name, StatusCondition::find(list, name)?)))
                .collect(),
        )
    }

    pub fn new(conditions: &[assessments::Condition], observed_generation: i64) -> Self {
        let condition = |name| {
            let assessed = conditions.iter().find(|condition| condition.name == name)?;
            let condition = StatusCondition {
                holds: Some(assessed.holds),
                reason: assessed.reason_name().into(),
                message: assessed.message.as_str().into(),
                observed_generation,
                since: None,
            };
            Some((name, condition))
        };
        Self(TYPES.into_iter().filter_map(condition).collect())
    }

    /// The defaults of the CRDs, for an object that no controller has assessed.
    pub fn pending(observed_generation: i64) -> Self {
        let condition = StatusCondition {
            holds: None,
            reason: "Pending".into(),
            message: "Waiting for controller".into(),
            observed_generation,
            since: None,
        };
        Self([(ACCEPTED, condition.clone()), (PROGRAMMED, condition)].into())
    }

    pub fn to_json(&self, before: &Self) -> Value {
        let before = |name: &str| {
            before
                .0
                .iter()
                .find(|(known, _)| *known == name)
                .map(|(_, condition)| condition)
        };
        self.0
            .iter()
            .map(|(name, condition)| condition.to_json(name, before(name)))
            .collect()
    }
}

/// The entries of a list whose types other controllers write.
pub(super) fn foreign(list: &Value) -> impl Iterator<Item = &Value> {
    items(list)
        .iter()
        .filter(|condition| TYPES.iter().all(|name| condition["type"] != *name))
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn condition(holds: Option<bool>, observed_generation: i64) -> StatusCondition {
        let (reason, message) = ("Accepted".into(), "attached".into());
        StatusCondition {
            holds,
            reason,
            message,
            observed_generation,
            since: None,
        }
    }

    #[test]
    fn the_transition_time_changes_only_with_the_status() {
        let mut written = condition(Some(true), 1).to_json("Accepted", None);
        written["lastTransitionTime"] = "2026-01-02T03:04:05Z".into();
        let before =
            StatusCondition::find(&json!([{ "type": "Other" }, written]), "Accepted").unwrap();
        assert_eq!(before, condition(Some(true), 1));
        let newer = condition(Some(true), 2);
        assert_ne!(before, newer, "another version of the spec");
        assert_eq!(
            newer.to_json("Accepted", Some(&before))["lastTransitionTime"],
            "2026-01-02T03:04:05Z"
        );
        for other in [Some(false), None] {
            let other = condition(other, 2).to_json("Accepted", Some(&before));
            assert_ne!(other["lastTransitionTime"], "2026-01-02T03:04:05Z");
        }
    }
}
