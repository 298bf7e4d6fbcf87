//! Describes which clients may use a route. The texts contain no Secret data, and no URL that could
//! include credentials.

use std::collections::BTreeSet;
use std::fmt;

use portcullis_base::diagnostics::Short;
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::access::client_addresses::{Networks, SourceRanges};
use portcullis_snapshot::access::oidc::OidcLogin;
use portcullis_snapshot::access::tokens::{TokenAuth, TokenIssuer};
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{RouteAction, RoutePolicy};
use portcullis_snapshot::routing::subrequests::server::SubrequestHost;
use portcullis_snapshot::tls::client_auth::ClientAuth;
use portcullis_tokens::token::Audiences;
use serde::{Deserialize, Serialize};

use crate::monitor::hosts::{ServedHost, ServedRoute};

const NAMED_NETWORKS: usize = 8;
/// Texts are truncated to this many characters, because every route repeats its object's texts.
const MAX_TEXT: usize = 300;
const MAX_FILTERS: usize = 8;

/// The rules that decide which clients may use a route.
#[derive(Default)]
pub struct RouteAccess<'a> {
    /// A client must pass all of them.
    required: Vec<DescribedRule<'a>>,
    /// A client must also pass one of these (`satisfy: any`).
    alternatives: Vec<DescribedRule<'a>>,
}

#[derive(Clone, Copy)]
enum DescribedRule<'a> {
    Certificate(&'a ClientAuth),
    Addresses(&'a SourceRanges),
    Authentication(&'a AuthRule),
    /// An `ExternalAuth` filter; `None` if its Service cannot be resolved.
    Filter(Option<&'a ClusterKey>),
    Snippet,
    /// All guards in a Gateway's annotations.
    Gateway(&'a ObjectName, &'a RoutePolicy),
}

/// One access rule as a sentence.
#[derive(Clone, Serialize, Deserialize)]
pub struct RuleJson {
    kind: String,
    text: String,
    required: bool,
}

impl<'a> RouteAccess<'a> {
    /// Collects a route's own rules, and the ones that it inherits from its host, listeners and
    /// Gateway.
    pub fn of(host: &'a ServedHost, served: &'a ServedRoute) -> Self {
        let mut access = Self {
            required: DescribedRule::of_gateway(&served.route.policy).collect(),
            ..Self::default()
        };
        let mut filters = Vec::new();
        let mut has_snippet = host.has_snippet;

        let is_redirected = matches!(served.route.action, RouteAction::Redirect(_));
        // If a route has its own client certificate rules, its guards already include the host's
        // rule, unless the route is exempt. A client can avoid the rule of one listener if another
        // one serves the route without such a rule (`has_open_listener`).
        let follows_host = served.route.policy.client_rules.is_none() && !served.has_open_listener;
        let host_auth = host.client_auth.as_deref().filter(|_| follows_host);
        let host_guard = host_auth.map(Guard::ClientCertificate);
        for guard in host_guard.into_iter().chain(served.route.guards()) {
            match guard {
                Guard::ClientCertificate(auth) => {
                    // An optional certificate denies no client.
                    if auth.requires_certificate() {
                        access.required.push(DescribedRule::Certificate(auth));
                    }
                }
                // A redirect is sent before these guards run.
                Guard::Addresses(_) | Guard::Authentication(_) | Guard::AnyOf(..)
                    if is_redirected => {}
                Guard::Addresses(sources) => {
                    access.required.push(DescribedRule::Addresses(sources))
                }
                Guard::Authentication(rule) => {
                    access.required.push(DescribedRule::Authentication(rule))
                }
                Guard::AnyOf(rules, sources) => access.add_any_of(rules, sources),
                Guard::Filter(service) => filters.push(Some(&*service.cluster)),
                Guard::Script(_) => has_snippet = true,
                // These apply to all clients alike, and are listed among the route's options.
                Guard::Rate(_) | Guard::Answer(_) | Guard::Closed(_) => {}
            }
        }

        let listener_filters = host
            .listeners()
            .filter_map(|listener| listener.filters.as_deref());
        // The limit bounds the response, because every route repeats its listeners' filters.
        for filter in listener_filters.take(MAX_FILTERS) {
            match &filter.services {
                Some(services) => {
                    filters.extend(services.iter().map(|service| Some(&*service.cluster)))
                }
                // The listener's filter is invalid, and denies all clients.
                None => filters.push(None),
            }
        }
        filters.sort();
        filters.dedup();
        access.required.extend(
            filters
                .into_iter()
                .take(MAX_FILTERS)
                .map(DescribedRule::Filter),
        );

        if has_snippet {
            access.required.push(DescribedRule::Snippet);
        }
        access
    }

    /// Adds the rules of `satisfy: any`. A single one leaves no choice, so it is required.
    fn add_any_of(&mut self, rules: &'a [AuthRule], sources: Option<&'a SourceRanges>) {
        let mut choices = Vec::new();
        // Only an allowlist is an alternative. Credentials override a denylist, and no client is
        // allowed just for being absent from it.
        if let Some(sources) = sources
            && sources.has_allowlist()
        {
            choices.push(DescribedRule::Addresses(sources));
        }
        choices.extend(rules.iter().map(DescribedRule::Authentication));

        if choices.len() > 1 {
            self.alternatives.extend(choices);
        } else {
            self.required.extend(choices);
        }
    }

    /// Collects the rules for relayed connections, to which only address rules apply.
    pub fn for_relayed(policy: &'a RoutePolicy) -> Self {
        Self {
            required: DescribedRule::of_gateway(policy)
                .chain(policy.sources.as_deref().map(DescribedRule::Addresses))
                .collect(),
            ..Self::default()
        }
    }

    /// Returns a summary such as `client certificate and (address or password)`, or `None` if there
    /// are no rules.
    pub fn summary(&self) -> Option<String> {
        let mut parts: Vec<_> = self.required.iter().map(|rule| rule.kind()).collect();
        parts.dedup();
        let all = parts.join(" and ");
        let any = self
            .alternatives
            .iter()
            .map(|rule| rule.kind())
            .collect::<Vec<_>>();
        match (all.is_empty(), any.is_empty()) {
            (true, true) => None,
            (false, true) => Some(all),
            (true, false) => Some(any.join(" or ")),
            (false, false) => Some(format!("{all} and ({})", any.join(" or "))),
        }
    }

    /// Returns the distinct summaries of the host's routes.
    pub fn host_summaries(host: &ServedHost) -> BTreeSet<Option<String>> {
        host.routes
            .iter()
            .map(|served| RouteAccess::of(host, served).summary())
            .collect()
    }

    /// Returns all rules as sentences. Unlike the summary, they include the gateway-wide blocklist.
    pub fn rules(&self, settings: &Settings) -> Vec<RuleJson> {
        let mut rules: Vec<_> = self.required.iter().map(|rule| rule.to_json()).collect();
        if !settings.block_cidrs.is_empty() {
            rules.push(RuleJson {
                kind: "blocklist".into(),
                text: "The address must not be in the block-cidrs setting.".into(),
                required: true,
            });
        }
        rules.extend(self.alternatives.iter().map(|rule| RuleJson {
            required: false,
            ..rule.to_json()
        }));
        rules
    }
}

impl<'a> DescribedRule<'a> {
    fn of_gateway(policy: &'a RoutePolicy) -> impl Iterator<Item = Self> {
        let of_gateway = policy
            .gateway_guards()
            .filter(|(_, policy)| policy.guards().any(Guard::protects_backend));
        of_gateway
            .map(|(name, guards)| Self::Gateway(name, guards))
            .into_iter()
    }

    fn to_json(self) -> RuleJson {
        let mut text = self.to_string();
        if let Some((end, _)) = text.char_indices().nth(MAX_TEXT) {
            text.replace_range(end.., "…");
        }
        RuleJson {
            kind: self.kind().into(),
            text,
            required: true,
        }
    }

    fn kind(self) -> &'static str {
        match self {
            Self::Certificate(_) => "client certificate",
            Self::Addresses(_) => "address",
            Self::Authentication(rule) => Guard::Authentication(rule).name(),
            Self::Filter(_) => "external authentication",
            Self::Snippet => "snippet",
            Self::Gateway(..) => "rules of the Gateway",
        }
    }
}

impl fmt::Display for DescribedRule<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Certificate(auth) => match auth.check() {
                // Without a usable CA, the host fails closed.
                None => {
                    f.write_str("All clients are denied: their certificates cannot be verified.")
                }
                Some(check) if check.names.is_some() => f.write_str(
                    "A client certificate with a name in auth-tls-match-san is required.",
                ),
                Some(check) if check.subject.is_some() => {
                    f.write_str("A client certificate that matches auth-tls-match-cn is required.")
                }
                Some(_) => f.write_str("A client certificate of a configured CA is required."),
            },
            Self::Addresses(sources) => {
                match (
                    sources.allowed().map(list_networks),
                    list_networks(sources.denied()),
                ) {
                    (Some(allowed), denied) if denied.is_empty() => {
                        write!(f, "The address must be in {allowed}.")
                    }
                    (Some(allowed), denied) => {
                        write!(f, "The address must be in {allowed}, but not in {denied}.")
                    }
                    (None, denied) => write!(f, "The address must not be in {denied}."),
                }
            }
            Self::Authentication(rule) => f.write_str(&describe_rule(rule)),
            Self::Filter(Some(key)) => {
                write!(f, "Service {key} must allow the request (ExternalAuth).")
            }
            Self::Filter(None) => {
                f.write_str("A listener denies all clients: its ExternalAuth filter is invalid.")
            }
            Self::Snippet => f.write_str("A snippet runs, and may deny the request."),
            Self::Gateway(name, guards) => {
                // With `satisfy: any`, passing one of the Gateway's rules is enough.
                let is_choice = guards
                    .guards()
                    .any(|guard| matches!(guard, Guard::AnyOf(..)));
                let choice = if is_choice { ", one of these" } else { "" };
                write!(f, "Gateway {name}{choice}:")?;

                if let Some(sources) = &guards.sources {
                    write!(f, " {}", Self::Addresses(sources))?;
                }
                for rule in guards.authentication.rules() {
                    write!(f, " {}", Self::Authentication(rule))?;
                }
                Ok(())
            }
        }
    }
}

pub fn describe_addresses(sources: &SourceRanges) -> String {
    DescribedRule::Addresses(sources).to_string()
}

pub fn list_networks(networks: &Networks) -> String {
    let mut all = networks.networks();
    let first: Vec<_> = all
        .by_ref()
        .take(NAMED_NETWORKS)
        .map(|network| network.to_string())
        .collect();
    first.join(", ") + all.next().map_or("", |_| " and more")
}

pub fn describe_rule(rule: &AuthRule) -> String {
    match rule {
        AuthRule::MeshToken(_) => "A token must be valid, if the request has one.".into(),
        AuthRule::ApiKey(auth) => {
            format!(
                "An API key of Secret {} is required in {}.",
                auth.secret,
                Short(auth.field.as_str())
            )
        }
        AuthRule::Token(auth) => describe_token(auth),
        AuthRule::Password(_) => "A user name and password are required.".into(),
        AuthRule::Service(auth) => match &auth.server {
            SubrequestHost::Service(key, _) => {
                format!("Service {key} must allow the request (auth-url).")
            }
            SubrequestHost::Name(endpoint) => {
                format!("The server {endpoint} must allow the request (auth-url).")
            }
            SubrequestHost::Variable => "The server in auth-url must allow the request.".into(),
        },
        AuthRule::Oidc(login) => describe_login(login),
    }
}

fn describe_login(login: &OidcLogin) -> String {
    let rules: Vec<_> = login.conditions.iter().map(ToString::to_string).collect();
    format!(
        "A login at {} is required, by a user with {}.",
        login.client.provider.issuer,
        rules.join(", ")
    )
}

fn describe_token(auth: &TokenAuth) -> String {
    let issuers: Vec<_> = auth.issuers.iter().map(describe_issuer).collect();
    issuers.join(" Or: ")
}

fn describe_issuer(auth: &TokenIssuer) -> String {
    let audience = match &auth.audiences {
        Audiences::Any => "any audience".into(),
        Audiences::OneOf(audiences) => format!("the audience {}", audiences.join(" or ")),
    };
    let rules: Vec<_> = auth.required.0.iter().map(ToString::to_string).collect();
    let claims = if rules.is_empty() {
        String::new()
    } else {
        format!(", with the claims {}", rules.join(", "))
    };
    format!(
        "A valid token of {} for {audience} is required{claims}.",
        auth.provider.issuer
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_merged_and_limited() {
        let of = |texts: &[String]| {
            list_networks(&Networks::new(
                &texts
                    .iter()
                    .map(|it| it.parse().unwrap())
                    .collect::<Vec<_>>(),
            ))
        };
        assert_eq!(
            of(&["::/0", "10.0.1.0/24", "10.0.0.0/24"].map(Into::into)),
            "10.0.0.0/23, ::/0"
        );
        assert_eq!(of(&["0.0.0.0/0".into()]), "0.0.0.0/0");
        let many: Vec<_> = (0..100).map(|at| format!("10.0.{at}.1/32")).collect();
        assert!(
            of(&many[..8]).ends_with("10.0.7.1/32") && of(&many).ends_with("10.0.7.1/32 and more")
        );
    }
}
