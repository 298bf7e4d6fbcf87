//! A session and its cookies.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use http::{HeaderName, HeaderValue};
use portcullis_base::fields::AsValue;
use portcullis_snapshot::oidc::{Condition, OidcClient, OidcLogin, USER_FIELDS};
use serde::{Deserialize, Serialize};

use crate::exchange::own_cookies::{self, SetCookies};

/// Followed by the ID of the client and, after the first part, by `-2` and so on.
const COOKIE: &str = "session-";
/// Browsers drop a cookie whose name and value exceed 4,096 bytes.
const PART_SIZE: usize = 4000;
/// A session of this size still leaves room for others in a request of 16 KiB, where load balancers have their limit.
const MAX_PARTS: usize = 3;
/// Seconds after a login in which a denial is final.
const DENIAL_LIFETIME: u64 = 60;

/// Browsers keep this across upgrades, so the serialized names stay.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Session {
    /// The time of the login, in seconds since the Unix epoch.
    #[serde(rename = "t")]
    pub started: u64,
    /// The values for the first [`USER_FIELDS`]. Empty if unknown.
    #[serde(rename = "u")]
    pub user: [String; 4],
    /// The claims that met a condition on the host, with the values that one names.
    #[serde(rename = "c")]
    pub claims: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Allowed,
    Denied,
    /// Denied, but another login could change that: the rule may be new, or the user in a new group.
    Outdated,
    Expired,
}

impl Session {
    pub fn verdict(&self, login: &OidcLogin, now: u64) -> Verdict {
        match now.saturating_sub(self.started) {
            age if age >= login.lifetime.as_secs() => Verdict::Expired,
            _ if login.conditions.iter().all(|condition| self.meets(condition)) => Verdict::Allowed,
            ..DENIAL_LIFETIME => Verdict::Denied,
            _ => Verdict::Outdated,
        }
    }

    fn meets(&self, condition: &Condition) -> bool {
        let values = self.claims.get(&*condition.name);
        values.is_some_and(|values| match condition.accepts_any() {
            // The claim can be there because another rule names its value `false`.
            true => {
                values.is_empty() || values.iter().any(|it| it != "0" && !it.eq_ignore_ascii_case("false"))
            }
            false => values.iter().any(|value| condition.names(value)),
        })
    }

    pub fn fields(&self) -> Vec<(HeaderName, HeaderValue)> {
        let known = USER_FIELDS.iter().zip(&self.user).filter(|(_, value)| !value.is_empty());
        known.filter_map(|(name, value)| Some((name.clone(), HeaderValue::try_from(value).ok()?))).collect()
    }

    /// `None` if it is too large. The first part starts with the number of parts, so that those of an earlier session
    /// are ignored.
    pub fn cookies(&self, client: &OidcClient, host: &str, seconds: u64) -> Option<SetCookies> {
        let sealed = client.sessions.close(host, serde_json::to_vec(self).ok()?)?;
        let count = Some(sealed.len().div_ceil(PART_SIZE)).filter(|count| *count <= MAX_PARTS)?;
        let mut cookies = SetCookies::default();
        for (part, number) in sealed.as_bytes().chunks(PART_SIZE).zip(1..) {
            match (str::from_utf8(part).ok()?, number) {
                (part, 1) => {
                    cookies.add(&format!("{COOKIE}{}", client.id), &format!("{count}{part}"), seconds)
                }
                (part, _) => cookies.add(&format!("{COOKIE}{}-{number}", client.id), part, seconds),
            }
        }
        Some(cookies)
    }

    pub fn open(sealed: &[u8], client: &OidcClient, host: &str) -> Option<Self> {
        serde_json::from_slice(&client.sessions.open(host, sealed)?).ok()
    }
}

/// The sealed session of `client` in a `Cookie` field.
pub fn sealed<'a>(cookies: &'a HeaderValue, client: &OidcClient) -> Option<Cow<'a, [u8]>> {
    let part = |suffix: &[u8]| {
        own_cookies::of(cookies.as_value()).find_map(|(name, value)| {
            (name.strip_prefix(COOKIE.as_bytes())?.strip_prefix(client.id.as_bytes())? == suffix)
                .then_some(value)
        })
    };
    let (count, first) = part(b"")?.split_first()?;
    let mut sealed = Cow::Borrowed(first);
    for number in (b'2'..=*count).take(MAX_PARTS - 1) {
        sealed.to_mut().extend_from_slice(part(&[b'-', number])?);
    }
    Some(sealed)
}

/// Deletes the sessions of all clients.
pub fn deletion(cookies: Option<&HeaderValue>) -> SetCookies {
    let names = cookies
        .into_iter()
        .flat_map(|it| own_cookies::of(it.as_value()))
        .filter_map(|(name, _)| str::from_utf8(name).ok());
    let mut deletion = SetCookies::default();
    // Browsers keep at most 180 cookies for a host.
    names.filter(|name| name.starts_with(COOKIE)).take(180).for_each(|name| deletion.add(name, "", 0));
    deletion
}

#[cfg(test)]
mod tests {
    use super::super::testing::{HOST, login, returned};
    use super::*;

    #[test]
    fn a_session_ends_and_a_denial_becomes_outdated() {
        let claims = [("groups".into(), ["staff".into()].into())].into();
        let session = Session { started: 1000, claims, ..Session::default() };
        for (rules, age, verdict) in [
            ("groups = staff or admins", 3599, Verdict::Allowed),
            ("groups", 0, Verdict::Allowed),
            ("groups = staff", 3600, Verdict::Expired),
            ("groups = admins", 59, Verdict::Denied),
            ("groups = staff, team", 0, Verdict::Denied),
            ("groups = admins", 60, Verdict::Outdated),
        ] {
            assert_eq!(session.verdict(&login("shop", rules), 1000 + age), verdict, "{rules} {age}");
        }
        // The clock of another replica can be ahead.
        assert_eq!(session.verdict(&login("shop", "groups"), 990), Verdict::Allowed);
    }

    #[test]
    fn large_sessions_are_split_up_to_a_limit() {
        let client = login("shop", "sub").client;
        let session = |size| Session { user: [0, 0, 0, size].map(|it| "g".repeat(it)), ..Session::default() };
        let stale = returned(&session(8000).cookies(&client, HOST, 1).unwrap());
        for (size, parts) in [(10, 1), (2900, 1), (3000, 2), (8900, 3)] {
            let cookies = session(size).cookies(&client, HOST, 1).unwrap();
            assert_eq!(cookies.0.len(), parts);
            assert!(cookies.0.iter().all(|line| line.to_str().unwrap().find(';').unwrap() <= 4096));
            let field = [returned(&cookies).as_bytes(), stale.as_bytes()].join(&b';');
            let field = HeaderValue::try_from(field).unwrap();
            assert!(Session::open(&sealed(&field, &client).unwrap(), &client, HOST) == Some(session(size)));
        }
        assert!(session(9000).cookies(&client, HOST, 1).is_none());
    }
}
