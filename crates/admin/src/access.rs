//! Who may use a route. The texts contain no content of a Secret, and no URL that could have credentials.

use std::fmt;

use portcullis_base::diagnostics::Short;
use portcullis_settings::Settings;
use portcullis_snapshot::access::{Networks, SourceRanges};
use portcullis_snapshot::api_keys::ApiKeyAuth;
use portcullis_snapshot::client_auth::{ClientAuth, VerifyClient};
use portcullis_snapshot::clusters::ClusterKey;
use portcullis_snapshot::hosts::{RouteAction, RoutePolicy};
use portcullis_snapshot::oidc::OidcLogin;
use portcullis_snapshot::subrequests::server::Server;
use portcullis_snapshot::tokens::TokenAuth;
use portcullis_tokens::token::Audiences;
use serde::Serialize;

use crate::monitor::hosts::{ServedHost, ServedRoute};

const NAMED_NETWORKS: usize = 8;
/// Each route repeats the texts of its object.
const MAX_TEXT: usize = 300;
const MAX_FILTERS: usize = 8;

#[derive(Default)]
pub struct Access<'a> {
    /// A client must pass all of them.
    required: Vec<Rule<'a>>,
    /// And one of these (`satisfy: any`).
    alternatives: Vec<Rule<'a>>,
}

#[derive(Clone, Copy)]
enum Rule<'a> {
    Certificate(&'a ClientAuth),
    Addresses(&'a SourceRanges),
    ApiKey(&'a ApiKeyAuth),
    Token(&'a TokenAuth),
    Password,
    External(&'a Server),
    Login(&'a OidcLogin),
    /// An `ExternalAuth` filter; `None` if its Service cannot be resolved.
    Filter(Option<&'a ClusterKey>),
    Snippet,
}

#[derive(Serialize)]
pub struct RuleJson {
    kind: &'static str,
    text: String,
    required: bool,
}

impl<'a> Access<'a> {
    pub fn of(host: &'a ServedHost, served: &'a ServedRoute) -> Self {
        let policy = &*served.route.policy;
        let sources = policy.sources.as_deref();
        let mut access = Self::default();
        access
            .required
            .extend(host.client_auth.as_deref().filter(|it| denies_clients(it)).map(Rule::Certificate));

        let mut own: Vec<_> = sources.map(Rule::Addresses).into_iter().collect();
        own.extend(policy.api_keys.as_deref().map(Rule::ApiKey));
        own.extend(policy.token.as_deref().map(Rule::Token));
        own.extend(policy.auth.as_ref().map(|_| Rule::Password));
        own.extend(policy.external_auth.as_ref().map(|auth| Rule::External(&auth.server)));
        own.extend(policy.oidc.as_deref().map(Rule::Login));
        // A redirect precedes them.
        if matches!(served.route.action, RouteAction::Redirect(_)) {
            own.clear();
        }
        let is_choice = policy.either_suffices && policy.authenticates();
        // Credentials override a denylist, and no client gets in by being missing from it.
        own.retain(|rule| {
            !is_choice || !matches!(rule, Rule::Addresses(sources) if !sources.has_allowlist())
        });
        if is_choice && own.len() > 1 {
            access.alternatives = own;
        } else {
            access.required.extend(own);
        }

        let of_listeners = host.listeners().filter_map(|listener| listener.filters.as_deref());
        let lists =
            of_listeners.map(|it| it.services.as_deref()).chain(policy.auth_filters.as_deref().map(Some));
        let mut filters: Vec<_> = Vec::new();
        for services in lists.take(MAX_FILTERS) {
            filters.extend(services.is_none().then_some(None));
            filters.extend(services.into_iter().flatten().map(|service| Some(&*service.cluster)));
        }
        filters.sort();
        filters.dedup();
        access.required.extend(filters.into_iter().take(MAX_FILTERS).map(Rule::Filter));
        let has_snippet = host.has_snippet || policy.snippet.as_ref().is_some_and(|it| !it.is_passive());
        access.required.extend(has_snippet.then_some(Rule::Snippet));
        access
    }

    /// For connections without requests, to which only addresses apply.
    pub fn of_relayed(policy: &'a RoutePolicy) -> Self {
        Self {
            required: policy.sources.as_deref().map(Rule::Addresses).into_iter().collect(),
            ..Self::default()
        }
    }

    /// Such as `client certificate and (address or password)`. `None` without rules.
    pub fn summary(&self) -> Option<String> {
        let mut parts: Vec<_> = self.required.iter().map(|rule| rule.kind()).collect();
        parts.dedup();
        let (all, any) =
            (parts.join(" and "), self.alternatives.iter().map(|rule| rule.kind()).collect::<Vec<_>>());
        match (all.is_empty(), any.is_empty()) {
            (true, true) => None,
            (false, true) => Some(all),
            (true, false) => Some(any.join(" or ")),
            (false, false) => Some(format!("{all} and ({})", any.join(" or "))),
        }
    }

    pub fn summary_of_host(host: &ServedHost) -> Option<String> {
        let mut all = host.routes.iter().map(|served| Access::of(host, served).summary());
        let first = all.next()?;
        if all.all(|other| other == first) { first } else { Some("differs by route".into()) }
    }

    /// With the blocklist of addresses, which applies to all routes and so is not in the summary.
    pub fn rules(&self, settings: &Settings) -> Vec<RuleJson> {
        let json = |rule: &Rule<'_>, required| {
            let mut text = rule.to_string();
            if let Some((end, _)) = text.char_indices().nth(MAX_TEXT) {
                text.replace_range(end.., "…");
            }
            RuleJson { kind: rule.kind(), text, required }
        };
        let blocklist = (!settings.block_cidrs.is_empty()).then(|| RuleJson {
            kind: "blocklist",
            text: "The address must not be in the setting block-cidrs.".into(),
            required: true,
        });
        let required = self.required.iter().map(|rule| json(rule, true)).chain(blocklist);
        required.chain(self.alternatives.iter().map(|rule| json(rule, false))).collect()
    }
}

fn denies_clients(auth: &ClientAuth) -> bool {
    auth.check().is_none_or(|check| check.verify == VerifyClient::On || check.subject.is_some())
}

impl Rule<'_> {
    fn kind(self) -> &'static str {
        match self {
            Self::Certificate(_) => "client certificate",
            Self::Addresses(_) => "address",
            Self::ApiKey(_) => "API key",
            Self::Token(_) => "token",
            Self::Password => "password",
            Self::External(_) | Self::Filter(_) => "external authentication",
            Self::Login(_) => "login",
            Self::Snippet => "snippet",
        }
    }
}

impl fmt::Display for Rule<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Certificate(auth) => match auth.check() {
                None => f.write_str("All clients are denied: their certificates cannot be verified."),
                Some(check) if check.subject.is_some() => {
                    f.write_str("A client certificate that matches auth-tls-match-cn is required.")
                }
                Some(_) => f.write_str("A client certificate of a configured CA is required."),
            },
            Self::Addresses(sources) => match (sources.allowed().map(named), named(sources.denied())) {
                (Some(allowed), denied) if denied.is_empty() => {
                    write!(f, "The address must be in {allowed}.")
                }
                (Some(allowed), denied) => {
                    write!(f, "The address must be in {allowed}, but not in {denied}.")
                }
                (None, denied) => write!(f, "The address must not be in {denied}."),
            },
            Self::ApiKey(auth) => {
                write!(
                    f,
                    "An API key of Secret {} is required in {}.",
                    auth.secret,
                    Short(auth.field.as_str())
                )
            }
            Self::Token(auth) => f.write_str(&describe_token(auth)),
            Self::Password => f.write_str("A user name and password are required."),
            Self::External(Server::Service(key, _)) => {
                write!(f, "Service {key} must allow the request (auth-url).")
            }
            Self::External(Server::Name(endpoint)) => {
                write!(f, "The server {endpoint} must allow the request (auth-url).")
            }
            Self::External(Server::Variable) => f.write_str("The server in auth-url must allow the request."),
            Self::Login(login) => f.write_str(&describe_login(login)),
            Self::Filter(Some(key)) => write!(f, "Service {key} must allow the request (ExternalAuth)."),
            Self::Filter(None) => {
                f.write_str("A listener denies all clients: its ExternalAuth filter is invalid.")
            }
            Self::Snippet => f.write_str("A snippet runs, and may deny the request."),
        }
    }
}

fn named(networks: &Networks) -> String {
    let mut all = networks.networks();
    let first: Vec<_> = all.by_ref().take(NAMED_NETWORKS).map(|network| network.to_string()).collect();
    first.join(", ") + all.next().map_or("", |_| " and more")
}

pub fn describe_login(login: &OidcLogin) -> String {
    let rules: Vec<_> = login.conditions.iter().map(ToString::to_string).collect();
    format!("A login at {} is required, by a user with {}.", login.client.provider.issuer, rules.join(", "))
}

pub fn describe_token(auth: &TokenAuth) -> String {
    let audience = match &auth.audiences {
        Audiences::Any => "any audience".into(),
        Audiences::OneOf(audiences) => format!("the audience {}", audiences.join(" or ")),
    };
    let rules: Vec<_> = auth.required.0.iter().map(ToString::to_string).collect();
    let claims =
        if rules.is_empty() { String::new() } else { format!(", with the claims {}", rules.join(", ")) };
    format!("A valid token of {} for {audience} is required{claims}.", auth.provider.issuer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_merged_and_limited() {
        let of = |texts: &[String]| {
            named(&Networks::new(&texts.iter().map(|it| it.parse().unwrap()).collect::<Vec<_>>()))
        };
        assert_eq!(of(&["::/0", "10.0.1.0/24", "10.0.0.0/24"].map(Into::into)), "10.0.0.0/23, ::/0");
        assert_eq!(of(&["0.0.0.0/0".into()]), "0.0.0.0/0");
        let many: Vec<_> = (0..100).map(|at| format!("10.0.{at}.1/32")).collect();
        assert!(of(&many[..8]).ends_with("10.0.7.1/32") && of(&many).ends_with("10.0.7.1/32 and more"));
    }
}
