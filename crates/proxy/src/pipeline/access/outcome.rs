//! The outcomes of access rules, and how `satisfy` combines them.

use http::header::WWW_AUTHENTICATE;
use http::{HeaderName, HeaderValue, StatusCode};
use portcullis_snippets::access_rules::Satisfy;
use portcullis_telemetry::reasons::Reason;

use crate::exchange::own_cookies::SetCookies;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::responses;

/// The decision of one authentication rule.
pub enum RuleOutcome {
    Allow(IdentityFields),
    Deny(Box<Refusal>),
    /// The credentials are missing or wrong.
    Challenge(AuthChallenge),
    /// The rule cannot decide. Later rules are not run.
    Unavailable(Box<Refusal>),
}

impl RuleOutcome {
    /// Allows the request, without a field for the backend.
    pub fn allow() -> Self {
        Self::Allow(IdentityFields::default())
    }
}

/// The identity that the rules have verified, as header fields for the backend.
#[derive(Default)]
pub struct IdentityFields(pub Vec<(HeaderName, HeaderValue)>);

/// Requests credentials from the client, by a 401 or a redirect to a login page.
#[derive(Default)]
pub struct AuthChallenge {
    /// The lines of `WWW-Authenticate`.
    pub lines: Vec<HeaderValue>,
    /// The login page.
    pub sign_in: Option<HeaderValue>,
    /// The status of the redirect to that page, if an authentication service has chosen it.
    pub sign_in_status: Option<StatusCode>,
    /// The cookies to set with the redirect to that page.
    pub cookies: Option<SetCookies>,
    /// The reason for the log, if there is a better one than `Unauthorized`.
    pub reason: Option<Reason>,
    /// The message for a client that sent credentials and may be told what is wrong with them.
    pub error_message: Option<String>,
}

impl AuthChallenge {
    /// Builds the login redirect or the 401. `grpc` is set for gRPC clients, which cannot follow a
    /// redirect.
    pub fn into_refusal(self, grpc: Option<&HeaderValue>) -> Box<Refusal> {
        if let (Some(page), None) = (self.sign_in, grpc) {
            let mut redirect =
                responses::redirect(self.sign_in_status.unwrap_or(StatusCode::FOUND), page);
            if let Some(cookies) = self.cookies {
                redirect = responses::with_cookies(redirect, cookies);
            }
            return Refusal::ready(redirect, Reason::SignIn);
        }

        let message = self
            .error_message
            .unwrap_or_else(|| "authentication required".into());
        let reason = self.reason.unwrap_or(Reason::Unauthorized);
        let mut refusal = Refusal::with_status(StatusCode::UNAUTHORIZED, reason, message);
        for line in self.lines {
            refusal = refusal.with_field(WWW_AUTHENTICATE, line);
        }
        refusal
    }

    /// Offers the client both ways to authenticate. The first rule that rejected credentials gives
    /// the reason.
    fn add(&mut self, next: Self) {
        self.lines.extend(next.lines);
        if next.sign_in.is_some() {
            self.sign_in = next.sign_in;
            self.sign_in_status = next.sign_in_status;
            self.cookies = next.cookies;
        }
        // A wrong password also counts as rejected credentials, although only the log says so.
        if self.error_message.is_none() && self.reason != Some(Reason::PasswordInvalid) {
            self.reason = next.reason;
            self.error_message = next.error_message;
        }
    }
}

/// The outcomes of a route's rules so far.
pub struct RuleTally {
    satisfy: Satisfy,
    /// Set once a rule has allowed the client.
    identity: Option<IdentityFields>,
    challenge: Option<AuthChallenge>,
    refusal: Option<Box<Refusal>>,
}

impl RuleTally {
    pub fn new(satisfy: Satisfy) -> Self {
        Self {
            satisfy,
            identity: None,
            challenge: None,
            refusal: None,
        }
    }

    /// Whether further outcomes can change the result.
    pub fn is_undecided(&self) -> bool {
        match self.satisfy {
            Satisfy::Any => self.identity.is_none(),
            Satisfy::All => !self.has_rejection(),
        }
    }

    /// Returns the identity that the rules have verified so far.
    pub fn identity(&self) -> Option<&IdentityFields> {
        self.identity.as_ref()
    }

    fn has_rejection(&self) -> bool {
        self.challenge.is_some() || self.refusal.is_some()
    }

    /// Adds a rule's outcome. Fails if the rule cannot decide.
    pub fn add(&mut self, outcome: RuleOutcome) -> Result<(), Box<Refusal>> {
        match outcome {
            RuleOutcome::Allow(later) => match &mut self.identity {
                // If two rules set the same field, the backend gets the later value.
                Some(IdentityFields(fields)) => {
                    fields.retain(|(name, _)| later.0.iter().all(|(other, _)| other != name));
                    fields.extend(later.0);
                }
                None => self.identity = Some(later),
            },
            RuleOutcome::Deny(refusal) => self.refusal = Some(refusal),
            RuleOutcome::Challenge(challenge) => {
                self.challenge.get_or_insert_default().add(challenge)
            }
            RuleOutcome::Unavailable(refusal) => return Err(refusal),
        }
        Ok(())
    }

    /// Returns the identity if `satisfy` is met, or else the response. A challenge takes precedence
    /// over a denial, because the client can still answer it.
    pub fn conclude(self, grpc: Option<&HeaderValue>) -> Result<IdentityFields, Box<Refusal>> {
        let is_allowed = self.satisfy == Satisfy::Any || !self.has_rejection();
        if is_allowed && let Some(identity) = self.identity {
            return Ok(identity);
        }

        match self.challenge {
            Some(challenge) => Err(challenge.into_refusal(grpc)),
            None => Err(self.refusal.unwrap_or_else(Refusal::address_denied)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the status for this sequence of outcomes: `a`llow, `d`eny, `c`hallenge,
    /// `u`navailable.
    fn status(satisfy: Satisfy, outcomes: &str) -> u16 {
        let mut tally = RuleTally::new(satisfy);
        for letter in outcomes.chars() {
            let outcome = match letter {
                'a' => RuleOutcome::Allow(IdentityFields::default()),
                'd' => RuleOutcome::Deny(Refusal::address_denied()),
                'c' => RuleOutcome::Challenge(AuthChallenge::default()),
                _ => RuleOutcome::Unavailable(Refusal::new(Reason::AuthUnavailable, "")),
            };
            if tally.is_undecided()
                && let Err(refusal) = tally.add(outcome)
            {
                return refusal.status().as_u16();
            }
        }
        tally
            .conclude(None)
            .map_or_else(|refusal| refusal.status().as_u16(), |_| 200)
    }

    #[test]
    fn a_later_rule_replaces_a_field() {
        let field = |name, value| {
            (
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            )
        };
        let mut tally = RuleTally::new(Satisfy::All);
        for fields in [
            vec![field("a", "1"), field("b", "1")],
            vec![field("a", "2")],
        ] {
            assert!(
                tally
                    .add(RuleOutcome::Allow(IdentityFields(fields)))
                    .is_ok()
            );
        }
        assert_eq!(
            tally.conclude(None).ok().unwrap().0,
            [field("b", "1"), field("a", "2")]
        );
    }

    #[test]
    fn a_later_challenge_does_not_hide_a_wrong_password() {
        let mut challenge = AuthChallenge {
            reason: Some(Reason::PasswordInvalid),
            ..AuthChallenge::default()
        };
        challenge.add(AuthChallenge::default());
        assert_eq!(challenge.reason, Some(Reason::PasswordInvalid));
    }

    #[test]
    fn only_allow_admits() {
        for (outcomes, all, any) in [
            ("", 403, 403),
            ("aa", 200, 200),
            ("ad", 403, 200),
            ("ca", 401, 200),
            ("cd", 401, 401),
            ("dc", 403, 401),
            ("au", 500, 200),
            ("ua", 500, 500),
            ("cu", 401, 500),
        ] {
            assert_eq!(
                (
                    status(Satisfy::All, outcomes),
                    status(Satisfy::Any, outcomes)
                ),
                (all, any),
                "{outcomes}"
            );
        }
    }
}
