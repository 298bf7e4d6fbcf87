//! Certificates for IP addresses. Clients send no server name for an address, so these replace the default certificate
//! in handshakes without one.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use portcullis_certs::map::HostCertificates;

#[derive(Clone, Default)]
pub struct AddressCertificates(Arc<BTreeMap<IpAddr, Arc<HostCertificates>>>);

impl AddressCertificates {
    /// Only files and issued certificates count: an Ingress must not choose what clients of other hosts get.
    pub fn set(&mut self, address: IpAddr, certificates: Option<&Arc<HostCertificates>>) {
        let all = Arc::make_mut(&mut self.0);
        match certificates.filter(|it| it.iter().all(|binding| binding.ingress.is_none())) {
            Some(certificates) => all.insert(address, certificates.clone()),
            None => all.remove(&address),
        };
    }

    /// Whether [`Self::find`] needs the local address, which costs a system call.
    pub fn has_several(&self) -> bool {
        self.0.len() > 1
    }

    /// Behind NAT, `local` is not the address that the client knows, but it usually has the same family.
    pub fn find(&self, local: Option<IpAddr>) -> Option<&Arc<HostCertificates>> {
        let matching = local.map(|local| local.to_canonical()).and_then(|local| {
            let of_family = || {
                self.0
                    .iter()
                    .find(|(address, _)| address.is_ipv4() == local.is_ipv4())
            };
            self.0.get_key_value(&local).or_else(of_family)
        });
        matching
            .or_else(|| self.0.first_key_value())
            .map(|(_, certificates)| certificates)
    }
}
