//! Reports replaced certificates: one log line for each certificate, regardless of the number of hosts, and one Event
//! for each object that refers to it.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_certs::map::{Binding, Certificate, CertificateMap, HostCertificates};
use portcullis_compile::Compiled;
use portcullis_controller::status::Rotation;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::{Listener, SiteKey};
use portcullis_store::Changes;
use portcullis_store::objects::ObjectName;
use portcullis_telemetry::logging::{IN_BULK, MAX_IN_BULK};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// By Secret and digest.
#[derive(Default)]
pub(crate) struct NewCertificates<'a>(BTreeMap<(&'a Option<ObjectName>, [u8; 32]), New<'a>>);

#[derive(Debug)]
struct New<'a> {
    certificate: &'a Certificate,
    /// `None` for the first certificate of its hosts.
    previous: Option<&'a Certificate>,
    /// The first host.
    host: &'a HostPattern,
    hosts: usize,
    /// Ingresses, Gateways and ListenerSets.
    users: BTreeSet<ObjectRef>,
}

impl<'a> NewCertificates<'a> {
    /// Those of `hosts` and of the listeners that the compile has replaced. `Any` is the default certificate.
    pub fn find(before: &'a Snapshot, after: &'a Compiled, hosts: &'a [HostPattern]) -> Self {
        let mut found = Self::of_hosts(&before.certificates, &after.snapshot.certificates, hosts);
        for (site, host) in &*after.replaced_listeners {
            let Some(new) = listener(&after.snapshot, *site, host) else {
                continue;
            };
            let old = listener(before, *site, host)
                .into_iter()
                .flat_map(|it| &it.certificates);
            let old: Vec<_> = old.flat_map(|it| it.iter()).collect();
            for binding in new.certificates.iter().flat_map(|it| it.iter()) {
                found.add(binding, &old, host, owner(new));
            }
        }
        found
    }

    fn of_hosts(
        before: &'a CertificateMap,
        after: &'a CertificateMap,
        hosts: &'a [HostPattern],
    ) -> Self {
        let mut found = Self::default();
        for host in hosts {
            let old: Vec<_> = certificates(before, host)
                .into_iter()
                .flat_map(|it| it.iter())
                .collect();
            for binding in certificates(after, host)
                .into_iter()
                .flat_map(|it| it.iter())
            {
                let ingress = binding.ingress.as_ref().filter(|it| !it.name.is_empty());
                found.add(
                    binding,
                    &old,
                    host,
                    ingress.map(|it| ObjectRef::new(Kind::Ingress, it)),
                );
            }
        }
        found
    }

    fn add(
        &mut self,
        new: &'a Binding,
        old: &[&'a Binding],
        host: &'a HostPattern,
        user: Option<ObjectRef>,
    ) {
        let certificate = &*new.certificate;
        let old = old.iter().map(|it| &*it.certificate);
        if old
            .clone()
            .any(|it| it.pair.digest == certificate.pair.digest)
        {
            return;
        }
        let previous = old.max_by_key(|it| it.secret == certificate.secret);
        let entry = self.0.entry((&certificate.secret, certificate.pair.digest));
        let entry = entry.or_insert(New {
            certificate,
            previous,
            host,
            hosts: 0,
            users: BTreeSet::new(),
        });
        entry.previous = entry.previous.or(previous);
        entry.hosts += 1;
        entry.users.extend(user);
    }

    pub fn log(&self) {
        let replaced = self.0.values().filter(|it| it.previous.is_some());
        for New {
            certificate,
            host,
            hosts,
            ..
        } in replaced.clone().take(MAX_IN_BULK)
        {
            let secret = certificate.secret.as_ref().map(tracing::field::display);
            let serial = &*certificate.pair.serial;
            let not_after = not_after(certificate);
            tracing::info!(target: IN_BULK, secret, %host, hosts, serial, not_after, "certificate replaced");
        }
        if let Some(more) = replaced
            .count()
            .checked_sub(MAX_IN_BULK)
            .filter(|more| *more > 0)
        {
            tracing::info!(
                more,
                "more certificates were replaced, see /api/v1/certificates"
            );
        }
    }

    /// A first certificate counts only if its Secret has changed, because each new Ingress would get an Event otherwise.
    pub fn rotations(&self, changes: &Changes) -> Vec<Rotation> {
        let mut rotations = Vec::new();
        for New {
            certificate,
            previous,
            users,
            ..
        } in self.0.values()
        {
            let is_reported =
                |secret: &&ObjectName| previous.is_some() || changes.secrets.contains(secret);
            let Some(secret) = certificate.secret.as_ref().filter(is_reported) else {
                continue;
            };
            let itself = users
                .is_empty()
                .then(|| ObjectRef::new(Kind::Secret, secret));
            rotations.extend(users.iter().cloned().chain(itself).map(|object| {
                Rotation {
                    object,
                    secret: secret.clone(),
                    serial: certificate.pair.serial.to_string(),
                    not_after: not_after(certificate).unwrap_or_default(),
                    previous: previous
                        .filter(|it| it.secret.is_some())
                        .map(|it| it.pair.serial.to_string()),
                }
            }));
        }
        rotations
    }
}

fn not_after(certificate: &Certificate) -> Option<String> {
    OffsetDateTime::from_unix_timestamp(certificate.pair.not_after)
        .ok()?
        .format(&Rfc3339)
        .ok()
}

fn listener<'a>(snapshot: &'a Snapshot, site: SiteKey, host: &HostPattern) -> Option<&'a Listener> {
    snapshot
        .gateways
        .site(site)?
        .listeners
        .get(host)
        .map(|listener| &**listener)
}

fn owner(listener: &Listener) -> Option<ObjectRef> {
    let (kind, path) = listener.id.split_once(' ')?;
    let kind = [Kind::Gateway, Kind::ListenerSet]
        .into_iter()
        .find(|it| it.as_str() == kind)?;
    let mut names = path.split('/');
    Some(ObjectRef::new(
        kind,
        &ObjectName::new(names.next()?, names.next()?),
    ))
}

fn certificates<'a>(map: &'a CertificateMap, host: &HostPattern) -> Option<&'a HostCertificates> {
    match host {
        HostPattern::Any => Some(&map.default),
        host => map.get(host).map(|certificates| &**certificates),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use portcullis_certs::testing::certificates::Authority;

    use super::*;

    fn served(serial: u64, secret: &str) -> Arc<HostCertificates> {
        let pair = Authority::new("test")
            .leaf(&["a.test"])
            .serial(serial)
            .issue()
            .parse();
        let secret = Some(ObjectName::new("default", secret));
        let certificate = Arc::new(Certificate {
            pair: Arc::new(pair),
            secret,
            handshakes: Arc::default(),
        });
        Arc::new(HostCertificates::new(Binding::new(certificate, None), []))
    }

    #[test]
    fn reports_each_certificate_once_and_no_new_hosts() {
        let host = |name: &str| HostPattern::parse(name).unwrap();
        let (old, new, first) = (served(1, "web"), served(2, "web"), served(3, "first"));
        let mut before = CertificateMap {
            exact: Default::default(),
            wildcard: Default::default(),
            default: old.clone(),
            staples: Default::default(),
            revocations: Default::default(),
        };
        before.set(&host("a.test"), Some(old.clone()));
        before.set(&host("b.test"), Some(old.clone()));
        before.set(&host("same.test"), Some(old));
        let mut after = before.clone();
        after.set(&host("a.test"), Some(new.clone()));
        after.set(&host("b.test"), Some(new));
        after.set(&host("c.test"), Some(first));
        let hosts = ["a.test", "b.test", "c.test", "same.test", ""].map(host);
        let new = NewCertificates::of_hosts(&before, &after, &hosts);
        let replaced: Vec<_> = new.0.values().filter(|it| it.previous.is_some()).collect();
        assert_eq!(replaced.len(), 1, "{replaced:?}");
        assert_eq!(
            (&*replaced[0].certificate.pair.serial, replaced[0].hosts),
            ("02", 2)
        );
        assert_eq!(*replaced[0].host, host("a.test"));
    }
}
