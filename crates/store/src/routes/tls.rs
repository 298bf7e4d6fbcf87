//! The entries of `spec.tls`. An Ingress can have thousands, so they are indexed by host.

use std::ops::Deref;

use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use smallvec::SmallVec;

/// All entries of `spec.tls`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsBindings {
    entries: SmallVec<TlsBinding, 1>,
    /// Each host, with the position of an entry that lists it. Sorted.
    by_host: SmallVec<(HostPattern, usize), 1>,
}

impl TlsBindings {
    /// Returns the entry with this index in `spec.tls`.
    pub fn written_at(&self, index: usize) -> Option<&TlsBinding> {
        let found = self
            .entries
            .binary_search_by_key(&index, |entry| entry.index);
        self.entries.get(found.ok()?)
    }

    /// Returns the entries that list exactly this host, in order. `Any` also finds entries without
    /// hosts.
    pub fn naming(&self, host: &HostPattern) -> impl Iterator<Item = &TlsBinding> {
        let from_host = &self.by_host[self.by_host.partition_point(|(other, _)| other < host)..];
        from_host
            .iter()
            .take_while(move |(other, _)| other == host)
            .map(|(_, position)| &self.entries[*position])
    }
}

impl FromIterator<TlsBinding> for TlsBindings {
    fn from_iter<I: IntoIterator<Item = TlsBinding>>(entries: I) -> Self {
        let entries: SmallVec<_, 1> = entries.into_iter().collect();
        let mut by_host = Vec::with_capacity(entries.iter().map(|entry| entry.hosts.len()).sum());
        for (position, entry) in entries.iter().enumerate() {
            by_host.extend(entry.hosts.iter().map(|host| (host.clone(), position)));
            if entry.hosts.is_empty() {
                by_host.push((HostPattern::Any, position));
            }
        }

        by_host.sort_unstable();
        by_host.dedup();
        Self {
            entries,
            by_host: by_host.into_iter().collect(),
        }
    }
}

impl Deref for TlsBindings {
    type Target = [TlsBinding];

    fn deref(&self) -> &[TlsBinding] {
        &self.entries
    }
}

/// One entry of `spec.tls`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsBinding {
    /// Index in `spec.tls`.
    pub index: usize,
    /// Sorted.
    pub hosts: SmallVec<HostPattern, 1>,
    pub secret: TlsSecret,
}

impl TlsBinding {
    pub fn names(&self, host: &HostPattern) -> bool {
        self.hosts.binary_search(host).is_ok()
    }

    /// Returns whether the entry applies to `host` without listing it, because it has no hosts or a
    /// matching wildcard.
    pub fn implies(&self, host: &HostPattern) -> bool {
        self.hosts.is_empty()
            || host
                .wildcard()
                .is_some_and(|wildcard| self.names(&wildcard))
    }
}

/// The certificate that an entry of `spec.tls` names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TlsSecret {
    /// The entry has no `secretName`: it requests the default certificate.
    Default,
    Named(ObjectName),
    /// The Secret name is invalid. This is treated as a missing Secret.
    Invalid,
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_index_finds_the_entries_that_name_a_host(entries in vec(vec(0..5u8, 0..4), 0..6), wanted in 0..5u8) {
            let host = |number: &u8| HostPattern::parse(&format!("h{number}.example")).unwrap();
            let entry = |(index, mut numbers): (usize, Vec<u8>)| {
                numbers.sort_unstable();
                TlsBinding { index, hosts: numbers.iter().map(host).collect(), secret: TlsSecret::Default }
            };
            let (all, wanted) = (entries.into_iter().enumerate().map(entry).collect::<TlsBindings>(), host(&wanted));
            prop_assert!(all.naming(&wanted).eq(all.iter().filter(|entry| entry.names(&wanted))));
        }
    }
}
