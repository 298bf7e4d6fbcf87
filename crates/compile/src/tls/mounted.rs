//! Decides which hosts get the certificates from `certificate-folders` (ADR 69).
//!
//! Unlike a file from the directory source, a mounted file is only bound to names whose namespace
//! is listed for its folder. A wildcard is bound to each such host, so that another namespace
//! cannot displace it with a rule for the wildcard itself.

use std::path::Path;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{CertificateBinding, ServedCertificate};
use portcullis_settings::Settings;
use portcullis_settings::certificate_folders::allows;
use portcullis_snapshot::Snapshot;
use portcullis_store::objects::Secret;
use portcullis_store::routes::RouteSet;
use portcullis_store::{Changes, Store};

use crate::routing::classes::Classes;
use crate::routing::host_ingresses::HostIngresses;

/// Decides which mounted files one name of the SNI map may use.
pub(crate) struct FileAccess<'a> {
    store: &'a Store,
    settings: &'a Settings,
    host: &'a HostPattern,
    /// The host whose rules get the requests for the name, and the Ingress that owns it.
    owner: Option<(HostPattern, &'a Arc<RouteSet>)>,
}

impl<'a> FileAccess<'a> {
    pub fn of(store: &'a Store, settings: &'a Settings, host: &'a HostPattern) -> Self {
        let mut owner = None;
        if !settings.certificate_folders.is_empty() {
            let classes = Classes::new(store, settings);
            let patterns = [Some(host.clone()), host.wildcard(), Some(HostPattern::Any)];
            owner = patterns.into_iter().flatten().find_map(|pattern| {
                let oldest = HostIngresses::of(store, &classes, settings, &pattern).oldest?;
                Some((pattern, oldest))
            });
        }
        Self {
            store,
            settings,
            host,
            owner,
        }
    }

    /// Returns the files and issued certificates that the name may use.
    pub fn files(&self) -> impl Iterator<Item = &'a Arc<Secret>> {
        files_for(self.store, self.settings, self.host).filter(|file| {
            file.key_pair()
                .is_some_and(|pair| self.may_bind(&file.metadata.name, pair))
        })
    }

    /// Returns whether a previous certificate can stay. The host may have a new owner, or the
    /// folder a new list of namespaces.
    pub fn may_keep(&self, binding: &CertificateBinding) -> bool {
        mounted_file(binding).is_none_or(|file| self.may_bind(file, &binding.certificate.pair))
    }

    pub fn may_fall_back_to(&self, binding: &CertificateBinding) -> bool {
        mounted_file(binding).is_none_or(|file| self.is_listed_for(file))
    }

    fn may_bind(&self, name: &ObjectName, pair: &KeyPair) -> bool {
        if !name.is_path() {
            return true;
        }

        // A name without its own rules needs no binding to a wildcard file, because the handshake
        // finds that.
        let has_rules = self
            .owner
            .as_ref()
            .is_some_and(|(pattern, _)| pattern == self.host);
        self.is_listed_for(name) && (has_rules || pair.names.contains(self.host))
    }

    fn is_listed_for(&self, file: &ObjectName) -> bool {
        let folders = &self.settings.certificate_folders;
        self.owner
            .as_ref()
            .is_some_and(|(_, set)| allows(folders, file, &set.name().namespace))
    }

    /// Reports that only files for other namespaces cover the name.
    pub fn denial(&self) -> Option<Diagnostic> {
        let (pattern, set) = self.owner.as_ref()?;
        // A host that has left the store is not compiled again, so it would keep the diagnostic.
        if pattern != self.host && self.store.pem_pairs_of(self.host).next().is_none() {
            return None;
        }

        let namespace = &set.name().namespace;
        let folder = denied_folder(self.store, self.settings, self.host, namespace)?;
        let mut diagnostic = not_allowed(folder, namespace, pattern).at(set.object(), "spec.tls");
        if set.tls.is_empty() {
            diagnostic.severity = Severity::Info;
        }
        Some(diagnostic)
    }
}

/// Returns the mounted file that a certificate is from, if any.
pub(crate) fn mounted_file(binding: &CertificateBinding) -> Option<&ObjectName> {
    binding
        .certificate
        .secret
        .as_ref()
        .filter(|name| name.is_path())
}

/// Returns the files and issued certificates for the name `host`, and the mounted files for its
/// wildcard.
pub(crate) fn files_for<'a>(
    store: &'a Store,
    settings: &Settings,
    host: &HostPattern,
) -> impl Iterator<Item = &'a Arc<Secret>> + use<'a> {
    let mut files: Vec<_> = store.pem_pairs_of(host).collect();

    // Clients without a server name get the certificate for an address. So a file that also has
    // names must not take them from the default certificate, unless the address is a host.
    if matches!(host, HostPattern::Exact(name) if name.address().is_some())
        && store.routes_for(host).is_empty()
    {
        files.retain(|file| {
            file.key_pair()
                .is_some_and(|pair| pair.hosts().any(|it| it == *host))
        });
    }
    if !settings.certificate_folders.is_empty()
        && let Some(wildcard) = host.wildcard()
    {
        files.extend(
            store
                .pem_pairs_of(&wildcard)
                .filter(|file| file.metadata.name.is_path()),
        );
    }
    files.into_iter()
}

/// Reports that only files for other namespaces cover a listener's or route's host.
pub(crate) fn denial(
    store: &Store,
    settings: &Settings,
    host: &HostPattern,
    namespace: &str,
) -> Option<Finding> {
    let folder = denied_folder(store, settings, host, namespace)?;
    Some(not_allowed(folder, namespace, host))
}

/// Returns a folder with a certificate for `host`, if `namespace` may use none of the files that
/// cover the host.
fn denied_folder<'a>(
    store: &Store,
    settings: &'a Settings,
    host: &HostPattern,
    namespace: &str,
) -> Option<&'a Path> {
    let folders = &settings.certificate_folders;
    let mut denied = None;
    for file in files_for(store, settings, host) {
        let name = &file.metadata.name;
        if !name.is_path() || allows(folders, name, namespace) {
            return None;
        }
        denied = Some(Path::new(&*name.name));
    }

    let file = denied?;
    folders
        .iter()
        .map(|folder| &*folder.path)
        .find(|folder| file.starts_with(folder))
}

fn not_allowed(folder: &Path, namespace: &str, host: &HostPattern) -> Finding {
    let message = format!(
        "namespace {namespace} may not use the certificates in {} for the host {host}: name a \
         Secret, or ask the operator to list the namespace in certificate-folders",
        folder.display()
    );
    Finding::warning(Reason::CertificateNotAllowed, message)
        .with_effect(Effect::UntrustedCertificate)
}

/// Returns whether `host` can be served from `secret`: by the Ingresses in `namespace` or, if that
/// is `None`, by every listener that gets its handshakes.
pub(crate) fn is_usable(
    snapshot: &Snapshot,
    host: &HostPattern,
    namespace: Option<&str>,
    secret: &ObjectName,
    pair: &Arc<KeyPair>,
) -> bool {
    // Only mounted files are restricted to namespaces.
    if !secret.is_path() {
        return true;
    }
    if let Some(namespace) = namespace {
        return allows(&snapshot.settings.certificate_folders, secret, namespace);
    }

    let certificate = &ServedCertificate::new(pair.clone(), Some(secret.clone()));
    let name = host.to_string();
    let mut verdicts = Vec::new();
    for listener in snapshot.tls_listeners(&name) {
        let rules = listener.serving(Some(&name)).next();
        let may_use = snapshot.may_use(certificate, listener, rules);
        // A wider listener without a route for the name has no need for a certificate.
        let is_needed = rules.is_some() || (may_use && listener.is_gateway());
        if listener.uses_default_certificate && is_needed {
            verdicts.push(may_use);
        }
    }
    !verdicts.is_empty() && !verdicts.contains(&false)
}

pub(crate) fn has_changed_files(changes: &Changes) -> bool {
    changes.secrets.iter().any(ObjectName::is_path)
}

/// Returns whether a certificate for `host` or its wildcard has changed.
pub(crate) fn is_affected(changes: &Changes, host: &HostPattern) -> bool {
    changes.certificates.contains(host)
        || host
            .wildcard()
            .is_some_and(|wildcard| changes.certificates.contains(&wildcard))
}

/// Returns the names that depend on a changed wildcard file, or on the owner of a changed wider
/// host.
pub(crate) fn dependent_hosts(
    store: &Store,
    changes: &Changes,
    previous: &Snapshot,
) -> Vec<HostPattern> {
    let mut hosts = Vec::new();
    if previous.settings.certificate_folders.is_empty() {
        return hosts;
    }

    let is_wide = |host: &HostPattern| !matches!(host, HostPattern::Exact(_));
    if has_changed_files(changes) && changes.certificates.iter().any(is_wide) {
        let all = store.hosts().into_iter();
        hosts.extend(all.filter(|host| is_affected(changes, host)));
    }

    if changes.hosts.iter().any(is_wide) {
        let names = store
            .pem_hosts()
            .cloned()
            .chain(previous.certificates.patterns());
        hosts.extend(names.filter(|name| previous.ingresses.hosts.get(name).is_none()));
    }
    hosts
}
