//! Revocation lists that the gateway downloads for the CAs of a Secret, ConfigMap or
//! ClusterTrustBundle.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_base::diagnostics::quoted;
use portcullis_base::names::http_url::HttpUrl;
use portcullis_tls::client_auth::{AuthoritiesError, ClientAuthorities};
use portcullis_tls::path::RevocationList;

use crate::Store;
pub use crate::annotations::crl_urls::ANNOTATION;
use crate::annotations::crl_urls::resembles;
use crate::objects::{Kind, Metadata, Secret};
use crate::routes::gateway::ObjectKey;

pub const MAX_URLS: usize = 16;

/// The object and one of its URLs.
pub type ListKey = (ObjectKey, Arc<str>);

pub(crate) type Downloads = BTreeMap<ListKey, CrlDownload>;

/// The state of the downloads from one URL.
#[derive(Clone, Debug, Default)]
pub struct CrlDownload {
    /// The newest list so far.
    pub list: Option<Arc<RevocationList>>,
    /// Why the last attempt failed.
    pub error: Option<Arc<str>>,
}

impl Store {
    /// Returns the CRL URLs in an object's annotation, or an empty list if it has no such
    /// annotation.
    pub fn list_urls(&self, (kind, name): &ObjectKey) -> Result<Vec<Arc<str>>, AuthoritiesError> {
        let metadata = match kind {
            Kind::Secret => self.secret(name).map(|secret| &secret.metadata),
            Kind::ConfigMap => self.config_map(name).map(|map| &map.metadata),
            _ => self
                .cluster_trust_bundle(name)
                .map(|bundle| &bundle.metadata),
        };
        let Some(metadata) = metadata else {
            return Ok(Vec::new());
        };
        urls(metadata).map_err(AuthoritiesError::Annotation)
    }

    pub fn download(&self, key: &ListKey) -> Option<&CrlDownload> {
        self.downloads.get(key)
    }

    pub fn downloads(&self) -> impl Iterator<Item = (&ListKey, &CrlDownload)> {
        self.downloads.iter()
    }

    /// Adds the downloaded CRLs to `own`, which holds the CAs from `objects`. If any of the objects
    /// names CRL URLs, every issuer needs a CRL.
    pub fn with_downloads(
        &self,
        own: &Arc<ClientAuthorities>,
        objects: impl IntoIterator<Item = ObjectKey>,
    ) -> Result<Arc<ClientAuthorities>, AuthoritiesError> {
        let mut lists = Vec::new();
        let mut has_urls = false;
        let mut awaits_list = false;
        for object in objects {
            let urls = self.list_urls(&object)?;
            if !urls.is_empty() {
                has_urls = true;
                awaits_list |= urls
                    .into_iter()
                    .any(|url| self.list_at(&object, url).is_none());
                // Lists from earlier URLs count too: they may still hold the latest revocations.
                lists.extend(
                    self.downloads_of(&object)
                        .filter_map(|download| download.list.clone()),
                );
            }
        }

        if !has_urls {
            return Ok(own.clone());
        }
        Ok(own.with_lists(lists, awaits_list).into())
    }

    /// Returns all downloads for an object, including from URLs that it no longer names.
    fn downloads_of<'a>(&'a self, object: &'a ObjectKey) -> impl Iterator<Item = &'a CrlDownload> {
        let from = self.downloads.range((object.clone(), Arc::from(""))..);
        from.take_while(move |(key, _)| key.0 == *object)
            .map(|(_, download)| download)
    }

    fn list_at(&self, object: &ObjectKey, url: Arc<str>) -> Option<&Arc<RevocationList>> {
        self.download(&(object.clone(), url))?.list.as_ref()
    }

    /// Returns whether a CRL that is no longer refreshed may still hold the latest revocations.
    /// That is the case if its object's annotation is invalid, or if the new URLs have not caught
    /// up with it.
    pub fn still_needs(&self, (object, url): &ListKey, list: &RevocationList) -> bool {
        let Ok(urls) = self.list_urls(object) else {
            return true;
        };

        let is_behind = |other: &Arc<str>| {
            self.list_at(object, other.clone())
                .is_none_or(|downloaded| list.replaces(downloaded))
        };
        urls.contains(url) || urls.iter().any(is_behind)
    }

    /// Returns the CAs in a Secret that verify clients and backends, or `None` if it has no
    /// `ca.crt`.
    pub fn authorities_of(
        &self,
        secret: &Secret,
    ) -> Option<Result<Arc<ClientAuthorities>, AuthoritiesError>> {
        let own = secret
            .client_ca
            .as_ref()?
            .authorities()
            .map_err(Clone::clone);
        Some(own.and_then(|own| {
            self.with_downloads(own, [(Kind::Secret, secret.metadata.name.clone())])
        }))
    }

    pub(crate) fn set_download(&mut self, key: ListKey, download: Option<CrlDownload>) {
        let ((kind, name), _url) = &key;
        self.touch_references(*kind, name);
        match download {
            Some(download) => self.downloads.insert(key, download),
            None => self.downloads.remove(&key),
        };
    }
}

/// Parses the annotation with CRL URLs.
fn urls(metadata: &Metadata) -> Result<Vec<Arc<str>>, String> {
    // Ignoring a misspelled annotation would silently turn revocation checks off.
    if let Some(key) = metadata
        .annotations
        .keys()
        .find(|key| *key != ANNOTATION && resembles(key))
    {
        return Err(format!(
            "unknown annotation {}: did you mean {ANNOTATION}?",
            quoted(key)
        ));
    }
    let Some(text) = metadata.annotations.get(ANNOTATION) else {
        return Ok(Vec::new());
    };

    let urls: Vec<_> = text
        .split([',', ' ', '\t', '\r', '\n'])
        .filter(|url| !url.is_empty())
        .take(MAX_URLS + 1)
        .collect();
    // An empty value is an error too, because it can stand for a value that was not a string.
    if !(1..=MAX_URLS).contains(&urls.len()) {
        return Err(format!(
            "{ANNOTATION} must be a text with 1 to {MAX_URLS} URLs, separated by commas"
        ));
    }

    let check = |(at, url): (usize, &str)| match HttpUrl::parse(url) {
        Ok(_) => Ok(url.into()),
        Err(error) => Err(format!(
            "URL {} in {ANNOTATION} is invalid: {error}; write a comma within a URL as %2C",
            at + 1
        )),
    };
    urls.into_iter().enumerate().map(check).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::ObjectName;

    fn read(key: &str, text: &str) -> Result<usize, String> {
        let annotations = [(key.to_owned(), text.to_owned())].into();
        urls(&Metadata {
            annotations,
            ..Metadata::named(ObjectName::new("a", "ca"))
        })
        .map(|urls| urls.len())
    }

    #[test]
    fn mistakes_are_errors_and_other_annotations_are_not() {
        let urls = |count| "http://pki.example/1.crl,\n".repeat(count);
        assert_eq!(read(ANNOTATION, &urls(MAX_URLS)), Ok(MAX_URLS));
        for text in [
            urls(0),
            urls(MAX_URLS + 1),
            "ldap://pki.example/cn=CA".into(),
            "pki.example/1.crl".into(),
        ] {
            assert!(read(ANNOTATION, &text).is_err(), "{text}");
        }
        for key in [
            "crl-urls",
            "portcullis.dev/crl-url",
            "portcullis.dev/clr-urls",
            "portcullis.dev/auth-tls-crl",
            "portculis.dev/crl-urls",
            "nginx.ingress.kubernetes.io/crl-urls",
        ] {
            assert!(
                read(key, &urls(1)).unwrap_err().contains("did you mean"),
                "{key}"
            );
        }
        for key in [
            "cert-manager.io/uri-sans",
            "pki.example/crl",
            "portcullis.dev/accept-certificate",
            "portcullis.dev/auth-url",
        ] {
            assert_eq!(read(key, "x"), Ok(0), "{key}");
        }
    }
}
