//! Lets the client's preference decide the key exchange group.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::server::ClientHello;
use rustls::{ProtocolVersion, ServerConfig};

/// Server configurations that differ only in their key exchange groups, so that each client gets
/// the group that it lists first.
///
/// rustls ranks the groups of a configuration itself, and puts P-384 before X25519 and P-256. Many
/// clients list P-384 but send no key share for it. With a single configuration, they need a second
/// ClientHello, and then use the slowest group.
#[derive(Clone, Debug)]
pub struct ServerConfigs {
    first: Arc<ServerConfig>,
    others: Arc<[Arc<ServerConfig>]>,
}

impl ServerConfigs {
    /// Calls `build` with a few copies of `provider`, each limited to one or two of its groups.
    ///
    /// # Errors
    ///
    /// The first error of `build`.
    pub fn new<E>(
        provider: &CryptoProvider,
        build: impl Fn(Arc<CryptoProvider>) -> Result<ServerConfig, E>,
    ) -> Result<Self, E> {
        let build = |kx_groups| {
            let provider = CryptoProvider {
                kx_groups,
                ..provider.clone()
            };
            build(provider.into()).map(Arc::new)
        };

        let mut choices = choices(&provider.kx_groups).into_iter();
        Ok(Self {
            first: build(choices.next().unwrap_or_default())?,
            others: choices.map(build).collect::<Result<_, _>>()?,
        })
    }

    /// Returns the configuration for a client. If it has no group in common with the server, the
    /// handshake fails as it would with a single configuration.
    pub fn for_client(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let offered = hello.named_groups().unwrap_or_default();
        let rank = |group: Option<&&dyn SupportedKxGroup>| {
            let name = group.map(|group| group.name());
            let position = offered.iter().position(|offer| Some(*offer) == name);
            position.unwrap_or(usize::MAX)
        };

        let all = std::iter::once(&self.first).chain(self.others.iter());
        let best = all.min_by_key(|config| {
            let groups = &config.crypto_provider().kx_groups;
            (rank(groups.first()), rank(groups.last()))
        });
        best.unwrap_or(&self.first).clone()
    }
}

/// Returns sets of groups that leave rustls no choice.
///
/// Post-quantum groups require TLS 1.3, and the version is negotiated later. So each comes with a
/// second group for TLS 1.2, which rustls ranks lower.
fn choices(groups: &[&'static dyn SupportedKxGroup]) -> Vec<Vec<&'static dyn SupportedKxGroup>> {
    let (classical, post_quantum): (Vec<_>, Vec<_>) = groups
        .iter()
        .copied()
        .partition(|group| group.usable_for_version(ProtocolVersion::TLSv1_2));
    if classical.is_empty() {
        return post_quantum.into_iter().map(|group| vec![group]).collect();
    }

    let mut choices = Vec::new();
    for for_tls12 in classical {
        choices.push(vec![for_tls12]);
        choices.extend(post_quantum.iter().map(|group| vec![*group, for_tls12]));
    }
    choices
}
