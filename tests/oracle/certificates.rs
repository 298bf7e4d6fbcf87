//! The client and backend certificates, which are the same for nginx and Portcullis.

use std::sync::LazyLock;

use portcullis_testing::certificates::{Authority, PemPair};

pub struct Certificates {
    /// The CA, whose certificate is in the Secrets `ca` and `client`.
    pub authority: Authority,
    /// A client certificate, which is also in the Secret `client`.
    pub ann: PemPair,
    bob: PemPair,
    /// A client certificate from another CA.
    stranger: PemPair,
    /// The certificate of the Services with TLS, for `secure.example`.
    pub backend: PemPair,
}

pub static CERTIFICATES: LazyLock<Certificates> = LazyLock::new(|| {
    let (authority, other) = (Authority::new("Staff"), Authority::new("Other"));
    let client =
        |issuer: &Authority, name| issuer.leaf(&[]).common_name(name).for_clients().issue();
    Certificates {
        ann: client(&authority, "ann"),
        bob: client(&authority, "bob"),
        stranger: client(&other, "stranger"),
        backend: authority.leaf(&["secure.example"]).issue(),
        authority,
    }
});

impl Certificates {
    pub fn of_client(&self, name: &str) -> &PemPair {
        match name {
            "ann" => &self.ann,
            "bob" => &self.bob,
            "stranger" => &self.stranger,
            _ => panic!("no certificate for {name}"),
        }
    }
}
