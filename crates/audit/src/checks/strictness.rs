//! Whether one check admits no request that another one refuses.
//!
//! The answer is "no" where that cannot be known, as for two authentication services. Options that
//! admit nobody, such as a realm or a sign-in page, do not count.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::slice;

use ipnet::IpNet;
use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::access::client_addresses::{boundaries, verdict};
use portcullis_snapshot::access::tokens::TokenIssuer;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::tls::client_auth::{ClientAuth, VerifyClient};

use super::{AddressRule, CheckRule};

pub(super) fn implies(new: &CheckRule<'_>, old: &CheckRule<'_>) -> bool {
    alternatives(new).iter().all(|new| {
        let mut old = alternatives(old).iter();
        old.any(|old| is_as_strict(new, old))
    })
}

fn alternatives<'r, 'a>(rule: &'r CheckRule<'a>) -> &'r [CheckRule<'a>] {
    match rule {
        CheckRule::AnyOf(all) => all,
        single => slice::from_ref(single),
    }
}

fn is_as_strict(new: &CheckRule<'_>, old: &CheckRule<'_>) -> bool {
    match (new, old) {
        (CheckRule::Guard(new), CheckRule::Guard(old)) => match (new, old) {
            (Guard::ClientCertificate(new), Guard::ClientCertificate(old)) => {
                accepts_no_other_certificate(new, old)
            }
            (Guard::Authentication(new), Guard::Authentication(old)) => {
                accepts_no_other_credential(new, old)
            }
            (Guard::Filter(new), Guard::Filter(old)) => {
                new.cluster == old.cluster && new.filter.protocol == old.filter.protocol
            }
            _ => new == old,
        },
        (CheckRule::Claim(new), CheckRule::Claim(old)) => {
            let has_fewer_values =
                !new.any_of.is_empty() && new.any_of.iter().all(|value| old.any_of.contains(value));
            new.name == old.name && (old.any_of.is_empty() || has_fewer_values)
        }
        (CheckRule::Addresses(new), CheckRule::Addresses(old)) => {
            // Between two of these addresses, neither rule changes its answer.
            let mut addresses = new.boundaries().chain(old.boundaries());
            new == old || addresses.all(|address| old.admits(address) || !new.admits(address))
        }
        (CheckRule::Rate(new), CheckRule::Rate(old)) => {
            (new.kind, new.key, new.exempt) == (old.kind, old.key, old.exempt)
                && new.rate.interval >= old.rate.interval
                && new.rate.burst <= old.rate.burst
        }
        (CheckRule::Connections(new), CheckRule::Connections(old)) => new <= old,
        (CheckRule::Suites(new), CheckRule::Suites(old)) => new.is_within(*old),
        (CheckRule::Method(new), CheckRule::Method(old)) => new == old,
        (CheckRule::Statement(new), CheckRule::Statement(old)) => new == old,
        (CheckRule::Zone(new), CheckRule::Zone(old)) => new == old,
        _ => false,
    }
}

fn accepts_no_other_certificate(new: &ClientAuth, old: &ClientAuth) -> bool {
    // A rule without a check lacks its CA, and refuses everyone.
    let (Some(new), Some(old)) = (new.check(), old.check()) else {
        return new.check().is_none();
    };
    new.authorities.is_same(&old.authorities)
        && (new.verify == VerifyClient::On || new.verify == old.verify)
        && new.depth <= old.depth
        && (old.subject.is_none() || new.subject == old.subject)
        && (old.names.is_none() || new.names == old.names)
}

/// The rules for claims are checks of their own.
fn accepts_no_other_credential(new: &AuthRule, old: &AuthRule) -> bool {
    match (new, old) {
        (AuthRule::Password(new), AuthRule::Password(old)) => new.users.is_within(&old.users),
        (AuthRule::ApiKey(new), AuthRule::ApiKey(old)) => new.keys.is_within(&old.keys),
        (AuthRule::Token(new), AuthRule::Token(old)) => {
            let is_known = |new: &TokenIssuer| {
                old.issuers.iter().any(|old| {
                    (&new.provider.issuer, &new.provider.keys, &new.audiences)
                        == (&old.provider.issuer, &old.provider.keys, &old.audiences)
                })
            };
            new.issuers.iter().all(is_known)
        }
        (AuthRule::Service(new), AuthRule::Service(old)) => {
            (&new.url, &new.request_fields, &new.snippet)
                == (&old.url, &old.request_fields, &old.snippet)
        }
        (AuthRule::Oidc(new), AuthRule::Oidc(old)) => {
            new.client.provider.issuer == old.client.provider.issuer
                && new.client.credentials.client_id == old.client.credentials.client_id
        }
        _ => new == old,
    }
}

impl AddressRule<'_> {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Allowlist(_) | Self::Named(..) => "allowlist",
            Self::Denylist(_) => "denylist",
            Self::Directives(_) if !self.admits_anyone() => "deny all",
            // Only a rule for all addresses has the broadcast address.
            Self::Directives(_) if self.admits(Ipv4Addr::BROADCAST.into()) => "denylist",
            Self::Directives(_) => "allowlist",
        }
    }

    pub(super) fn admits_anyone(&self) -> bool {
        self.boundaries().any(|address| self.admits(address))
    }

    fn admits(&self, client: IpAddr) -> bool {
        match *self {
            Self::Allowlist(networks) => networks.contains(client),
            Self::Denylist(networks) => !networks.contains(client),
            Self::Directives(blocks) => verdict(None, blocks, client) != Some(false),
            Self::Named(sources, blocks) => verdict(sources, blocks, client) == Some(true),
        }
    }

    /// Returns the first address of each range in which [`Self::admits`] has one answer.
    fn boundaries(&self) -> impl Iterator<Item = IpAddr> {
        let (lists, blocks) = match *self {
            Self::Allowlist(networks) | Self::Denylist(networks) => {
                ([Some(networks), None], &[][..])
            }
            Self::Directives(blocks) => ([None, None], blocks),
            Self::Named(sources, blocks) => {
                let allowed = sources.and_then(|it| it.allowed());
                ([allowed, sources.map(|it| it.denied())], blocks)
            }
        };

        let listed = lists.into_iter().flatten().flat_map(|list| list.networks());
        let named = blocks.iter().flat_map(|block| block.access.networks());
        let lowest = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        let networks = listed.chain(named);
        lowest
            .into_iter()
            .chain(networks.flat_map(|it: IpNet| boundaries(&it)))
    }
}
