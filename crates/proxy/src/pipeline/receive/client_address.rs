//! Determines the client address: the connection's peer, or the address that a proxy reports.

use std::iter::once;
use std::net::IpAddr;
use std::rc::Rc;

use portcullis_base::fields::Fields;
use portcullis_base::ip::is_private;

use crate::exchange::headers::client_fields::ClientFields;
use crate::exchange::headers::forwarded::{
    ForwardedInfo, forwarded_https, forwarded_info, is_trusted, listed_addresses,
};
use crate::pipeline::settings::RequestSettings;

/// The addresses that access rules check for a request.
#[derive(Clone)]
pub struct ClientAddress {
    /// The peer of the connection, or the client that a trusted proxy reports.
    pub client: IpAddr,
    /// The addresses that the peer forwards if the settings expect a proxy but trust none, with
    /// `None` for an entry that is not an address. The peer may be a load balancer in an allowed
    /// network, so these must be allowed too.
    unverified: Box<[Option<IpAddr>]>,
    /// Only a dry run sets this, to see what lies behind the address rules.
    pub(super) is_exempt: bool,
}

impl ClientAddress {
    #[inline]
    fn only(client: IpAddr) -> Self {
        Self {
            client,
            unverified: Box::default(),
            is_exempt: false,
        }
    }

    /// Determines the address, and anything else that a trusted proxy reports about the client.
    #[inline]
    pub fn determine(
        peer: IpAddr,
        headers: &Fields,
        settings: &RequestSettings,
    ) -> (Self, Option<Box<ForwardedInfo>>) {
        if settings.settings.use_forwarded_headers || settings.settings.enable_real_ip {
            Self::behind_proxy(peer, headers, settings)
        } else {
            (Self::only(peer), None)
        }
    }

    /// Reads the forwarding headers as far as `peer` is trusted. Without `proxy-real-ip-cidr`, the
    /// addresses in them are unverified, and `peer` stays the client address.
    fn behind_proxy(
        peer: IpAddr,
        headers: &Fields,
        settings: &RequestSettings,
    ) -> (Self, Option<Box<ForwardedInfo>>) {
        let field = &settings.forwarded_for;
        let settings = &settings.settings;
        let mut address = Self::only(peer);
        let trusted = &settings.proxy_real_ip_cidr;

        let forwarded = if trusted.is_empty() {
            // With the PROXY protocol, the peer is the client, so the addresses in the header are
            // only its own claims.
            if !settings.use_proxy_protocol {
                address.unverified = listed_addresses(headers, field).collect();
            }

            // Trust the scheme from a private address. Otherwise, behind a load balancer that
            // terminates TLS, the redirect to HTTPS would loop.
            match forwarded_https(headers) {
                Some(https) if is_private(peer) => Some(ForwardedInfo {
                    https: Some(https),
                    ..ForwardedInfo::default()
                }),
                _ => None,
            }
        } else if is_trusted(peer, trusted) {
            let info = forwarded_info(headers, field, trusted);
            address.client = info.client.unwrap_or(peer);
            Some(if settings.use_forwarded_headers {
                info
            } else {
                // `enable-real-ip` alone trusts only the address.
                ForwardedInfo {
                    client: info.client,
                    ..ForwardedInfo::default()
                }
            })
        } else {
            // The peer is no trusted proxy, so its forwarding headers are ignored.
            None
        };

        (address, forwarded.map(Box::new))
    }

    /// Returns the client, and then every address that an untrusted proxy reports for it. An entry
    /// that is not an address counts as the broadcast address, which only catch-all rules contain.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = IpAddr> {
        let unknown = IpAddr::from([255; 4]);
        let claimed = self.unverified.iter();
        once(self.client).chain(claimed.map(move |claimed| claimed.unwrap_or(unknown)))
    }

    /// Passes the unverified addresses on to the mesh policies.
    #[inline]
    pub fn add_unverified(&self, about_client: Rc<ClientFields>) -> Rc<ClientFields> {
        if self.unverified.is_empty() {
            return about_client;
        }
        let mut copy = about_client.and(&[]);
        copy.reported = self.iter().collect();
        Rc::new(copy)
    }

    /// Whether `holds` is true for every address.
    #[inline]
    pub fn all(&self, holds: impl Fn(IpAddr) -> bool) -> bool {
        self.is_exempt || self.iter().all(holds)
    }
}
