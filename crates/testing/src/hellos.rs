//! ClientHellos with the groups and key shares of common clients, and the server's choice among
//! them (RFC 8446, section 4.2.7 and 4.2.8).

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use rustls::NamedGroup::{
    self, FFDHE2048, X448, X25519, X25519MLKEM768, secp256r1, secp384r1, secp521r1,
};
use rustls::ProtocolVersion;
use rustls::crypto::aws_lc_rs::ALL_KX_GROUPS;

use crate::TEST_TIMEOUT;

const GREASE: NamedGroup = NamedGroup::Unknown(0x2a2a);
const HANDSHAKE: u8 = 22;
const SERVER_HELLO: u8 = 2;
const SERVER_KEY_EXCHANGE: u8 = 12;
const KEY_SHARE: [u8; 2] = [0, 51];
/// The start of the random value that marks a HelloRetryRequest.
const RETRY: [u8; 4] = [0xcf, 0x21, 0xad, 0x74];

pub struct ClientGroups {
    pub client: &'static str,
    pub listed: &'static [NamedGroup],
    pub shares: &'static [NamedGroup],
    /// The groups that the client prefers in TLS 1.3 and in TLS 1.2.
    pub preferred: [NamedGroup; 2],
}

pub const COMMON_CLIENTS: [ClientGroups; 8] = [
    ClientGroups {
        client: "Chrome",
        listed: &[GREASE, X25519MLKEM768, X25519, secp256r1, secp384r1],
        shares: &[X25519MLKEM768, X25519],
        preferred: [X25519MLKEM768, X25519],
    },
    ClientGroups {
        client: "Firefox",
        listed: &[
            X25519MLKEM768,
            X25519,
            secp256r1,
            secp384r1,
            secp521r1,
            FFDHE2048,
        ],
        shares: &[X25519MLKEM768, X25519, secp256r1],
        preferred: [X25519MLKEM768, X25519],
    },
    ClientGroups {
        client: "Java 17",
        listed: &[X25519, secp256r1, secp384r1, secp521r1, X448, FFDHE2048],
        shares: &[X25519, secp256r1],
        preferred: [X25519, X25519],
    },
    ClientGroups {
        client: "Go without ML-KEM",
        listed: &[X25519, secp256r1, secp384r1, secp521r1],
        shares: &[X25519],
        preferred: [X25519, X25519],
    },
    ClientGroups {
        client: "OpenSSL 3.0",
        listed: &[X25519, secp256r1, X448, secp521r1, secp384r1, FFDHE2048],
        shares: &[X25519],
        preferred: [X25519, X25519],
    },
    ClientGroups {
        client: "GnuTLS",
        listed: &[secp256r1, secp384r1, secp521r1, X25519, X448, FFDHE2048],
        shares: &[secp256r1, X25519],
        preferred: [secp256r1, secp256r1],
    },
    ClientGroups {
        client: "rustls without prefer-post-quantum",
        listed: &[X25519, secp256r1, secp384r1, X25519MLKEM768],
        shares: &[X25519],
        preferred: [X25519, X25519],
    },
    ClientGroups {
        client: "a client that prefers P-384",
        listed: &[secp384r1, secp256r1, X25519],
        shares: &[secp384r1],
        preferred: [secp384r1, secp384r1],
    },
];

/// The server's answer to a first ClientHello.
#[derive(Debug, PartialEq, Eq)]
pub struct GroupChoice {
    pub group: NamedGroup,
    /// How many ClientHellos the handshake needs.
    pub hellos: usize,
}

/// Asserts that each common client gets its preferred group with one ClientHello.
#[track_caller]
pub fn assert_one_hello(server: SocketAddr, name: &str, versions: &[ProtocolVersion]) {
    for groups in &COMMON_CLIENTS {
        for &version in versions {
            let group = groups.preferred[usize::from(version == ProtocolVersion::TLSv1_2)];
            assert_eq!(
                groups.offer(server, name, version),
                GroupChoice { group, hellos: 1 },
                "{}, {version:?}, {name} at {server}",
                groups.client
            );
        }
    }
}

impl ClientGroups {
    /// Sends one ClientHello, and reads until the server has named its group.
    pub fn offer(&self, server: SocketAddr, name: &str, version: ProtocolVersion) -> GroupChoice {
        let mut tcp = TcpStream::connect(server).expect("a connection");
        tcp.set_read_timeout(Some(TEST_TIMEOUT)).expect("a timeout");
        let record = [vec![HANDSHAKE, 3, 1], vector(2, &self.hello(name, version))].concat();
        tcp.write_all(&record).expect("an open connection");

        let mut received = Vec::new();
        loop {
            let mut header = [0; 5];
            tcp.read_exact(&mut header).expect("a record");
            let mut content = vec![0; number(&header[3..])];
            tcp.read_exact(&mut content).expect("a whole record");
            assert_eq!(header[0], HANDSHAKE, "{}: {content:?}", self.client);

            received.extend(content);
            if let Some(choice) = find_choice(&received, version) {
                return choice;
            }
        }
    }

    fn hello(&self, name: &str, version: ProtocolVersion) -> Vec<u8> {
        let listed: Vec<_> = self.listed.iter().flat_map(|it| it.to_array()).collect();
        let mut shares = Vec::new();
        for share in self.shares {
            let group = ALL_KX_GROUPS.iter().find(|group| group.name() == *share);
            let exchange = group.expect("a known group").start().expect("a key");
            shares.extend(share.to_array());
            shares.extend(vector(2, exchange.pub_key()));
        }

        let server_name = [vec![0], vector(2, name.as_bytes())].concat();
        let extensions = [
            ([0, 0], vector(2, &server_name)),
            ([0, 10], vector(2, &listed)),
            // Signatures with ECDSA on P-256, and with RSA-PSS.
            ([0, 13], vector(2, &[4, 3, 8, 4])),
            ([0, 43], vector(1, &version.to_array())),
            (KEY_SHARE, vector(2, &shares)),
        ];
        let extensions =
            extensions.map(|(kind, content)| [kind.into(), vector(2, &content)].concat());

        let body = [
            vec![3, 3],
            vec![7; 32],
            vector(1, &[]),
            // AES-128-GCM in TLS 1.3, and in TLS 1.2 with ECDSA and with RSA.
            vector(2, &[0x13, 0x01, 0xc0, 0x2b, 0xc0, 0x2f]),
            vector(1, &[0]),
            vector(2, &extensions.concat()),
        ];
        [vec![1], vector(3, &body.concat())].concat()
    }
}

/// Returns `None` until the message with the group has arrived.
fn find_choice(mut messages: &[u8], version: ProtocolVersion) -> Option<GroupChoice> {
    let group = |bytes: &[u8]| NamedGroup::from(u16::from_be_bytes([bytes[0], bytes[1]]));
    loop {
        let kind = *messages.split_off_first()?;
        let mut body = take_vector(&mut messages, 3)?;

        if kind == SERVER_KEY_EXCHANGE {
            let group = group(&body[1..]);
            return Some(GroupChoice { group, hellos: 1 });
        }
        if kind != SERVER_HELLO || version == ProtocolVersion::TLSv1_2 {
            continue;
        }

        let random = &body.split_off(..34)?[2..];
        let _session = take_vector(&mut body, 1)?;
        let _suite_and_compression = body.split_off(..3)?;
        let mut extensions = take_vector(&mut body, 2)?;
        while extensions.split_off(..2)? != KEY_SHARE {
            take_vector(&mut extensions, 2)?;
        }
        return Some(GroupChoice {
            group: group(take_vector(&mut extensions, 2)?),
            hellos: if random.starts_with(&RETRY) { 2 } else { 1 },
        });
    }
}

fn vector(width: usize, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    [&length[length.len() - width..], content].concat()
}

fn take_vector<'a>(rest: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let length = number(rest.split_off(..width)?);
    rest.split_off(..length)
}

fn number(bytes: &[u8]) -> usize {
    let digits = bytes.iter().copied().map(usize::from);
    digits.fold(0, |number, byte| number << 8 | byte)
}
