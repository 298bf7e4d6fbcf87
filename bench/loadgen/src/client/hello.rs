//! The lists in the ClientHellos of real clients, captured with their default settings.

use rustls::client::{KeyShareSelection, KeyShareSelector};
use rustls::compress::{CertDecompressor, DecompressionFailed};
use rustls::crypto::aws_lc_rs::{ALL_CIPHER_SUITES, ALL_KX_GROUPS, cipher_suite};
use rustls::crypto::{ActiveKeyExchange, CipherSuiteCommon, SupportedKxGroup};
use rustls::{
    CertificateCompressionAlgorithm, Error, NamedGroup, SignatureScheme, SupportedCipherSuite,
    Tls12CipherSuite,
};

/// Code points, in the client's order.
#[derive(Debug)]
pub struct Hello {
    groups: &'static [u16],
    shares: &'static [u16],
    suites: &'static [u16],
    signatures: &'static [u16],
    pub decompressors: &'static [&'static dyn CertDecompressor],
}

/// Chromium 156. The first entry of each list is GREASE.
pub static CHROME: Hello = Hello {
    groups: &[0x7a7a, 0x11ec, 0x1d, 0x17, 0x18],
    shares: &[0x11ec, 0x1d],
    suites: &[
        0x1a1a, 0x1301, 0x1302, 0x1303, 0xc02b, 0xc02f, 0xc02c, 0xc030, 0xcca9, 0xcca8, 0xc013,
        0xc014, 0x9c, 0x9d, 0x2f, 0x35,
    ],
    signatures: &[
        0xdada, 0x904, 0x905, 0x906, 0x403, 0x804, 0x401, 0x503, 0x805, 0x501, 0x806, 0x601,
    ],
    decompressors: &[&Brotli],
};

/// `openssl s_client` 3.0.19, without a configuration file.
pub static OPENSSL: Hello = Hello {
    groups: &[
        0x1d, 0x17, 0x1e, 0x19, 0x18, 0x100, 0x101, 0x102, 0x103, 0x104,
    ],
    shares: &[0x1d],
    suites: &[
        0x1302, 0x1303, 0x1301, 0xc02c, 0xc030, 0xcca9, 0xcca8, 0xc02b, 0xc02f, 0xc024, 0xc028,
        0xc023, 0xc027, 0xc00a, 0xc014, 0xc009, 0xc013, 0x9d, 0x9c, 0x3d, 0x3c, 0x35, 0x2f,
    ],
    signatures: &[
        0x403, 0x503, 0x603, 0x807, 0x808, 0x809, 0x80a, 0x80b, 0x804, 0x805, 0x806, 0x401, 0x501,
        0x601, 0x303, 0x301, 0x302, 0x402, 0x502, 0x602,
    ],
    decompressors: &[],
};

/// `java.net.http.HttpClient` of OpenJDK 25.
pub static JAVA: Hello = Hello {
    groups: &[0x1d, 0x17, 0x18, 0x19, 0x1e],
    shares: &[0x1d, 0x17],
    suites: &[
        0x1302, 0x1301, 0x1303, 0xc02c, 0xc02b, 0xcca9, 0xc030, 0xcca8, 0xc02f, 0xc024, 0xc028,
        0xc023, 0xc027, 0xc00a, 0xc014, 0xc009, 0xc013,
    ],
    signatures: &[
        0x403, 0x503, 0x603, 0x807, 0x808, 0x804, 0x805, 0x806, 0x809, 0x80a, 0x80b, 0x401, 0x501,
        0x601, 0x303, 0x301,
    ],
    decompressors: &[],
};

/// Entries that rustls lacks are only listed. The handshake fails if a server selects one.
impl Hello {
    pub fn groups(&self) -> Vec<&'static dyn SupportedKxGroup> {
        let group = |&code: &u16| {
            let known = ALL_KX_GROUPS.iter().find(|it| it.name() == code.into());
            known
                .copied()
                .unwrap_or_else(|| Box::leak(Box::new(ListedGroup(code.into()))))
        };
        self.groups.iter().map(group).collect()
    }

    pub fn suites(&self) -> Vec<SupportedCipherSuite> {
        let suite = |&code: &u16| {
            let known = ALL_CIPHER_SUITES
                .iter()
                .find(|it| it.suite() == code.into());
            known.copied().unwrap_or_else(|| listed_suite(code))
        };
        self.suites.iter().map(suite).collect()
    }

    pub fn signatures(&self) -> Vec<SignatureScheme> {
        self.signatures.iter().map(|&code| code.into()).collect()
    }
}

impl KeyShareSelector for Hello {
    fn select_key_shares(
        &self,
        _: Option<usize>,
        _: &[&'static dyn SupportedKxGroup],
    ) -> KeyShareSelection {
        (0..self.groups.len())
            .filter(|&index| self.shares.contains(&self.groups[index]))
            .fold(KeyShareSelection::new(), KeyShareSelection::with)
    }
}

#[derive(Debug)]
struct ListedGroup(NamedGroup);

impl SupportedKxGroup for ListedGroup {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        Err(Error::General(format!("{:?} is not implemented", self.0)))
    }

    fn name(&self) -> NamedGroup {
        self.0
    }
}

fn listed_suite(code: u16) -> SupportedCipherSuite {
    let SupportedCipherSuite::Tls12(model) = cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
    else {
        unreachable!("the model is a TLS 1.2 suite");
    };
    let common = CipherSuiteCommon {
        suite: code.into(),
        ..model.common
    };
    SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite { common, ..*model })))
}

#[derive(Debug)]
struct Brotli;

impl CertDecompressor for Brotli {
    fn decompress(
        &self,
        mut input: &[u8],
        mut output: &mut [u8],
    ) -> Result<(), DecompressionFailed> {
        brotli_decompressor::BrotliDecompress(&mut input, &mut output).or(Err(DecompressionFailed))
    }

    fn algorithm(&self) -> CertificateCompressionAlgorithm {
        CertificateCompressionAlgorithm::Brotli
    }
}
