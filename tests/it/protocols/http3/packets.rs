//! QUIC client that writes its own packets, so that they can be invalid. It neither acknowledges
//! nor retransmits.

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;

use portcullis_testing::TEST_TIMEOUT;
use portcullis_testing::wire::client_config;
use rustls::Side;
use rustls::crypto::aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256;
use rustls::quic::{ClientConnection, KeyChange, Keys, Space, Version};

use super::HOST;
use super::client::{frame, integer, take_integer};

/// Packet number spaces.
pub const INITIAL: usize = 0;
pub const HANDSHAKE: usize = 1;
pub const ONE_RTT: usize = 2;

pub struct Packets {
    socket: UdpSocket,
    tls: ClientConnection,
    /// The keys for each packet number space.
    keys: Vec<Keys>,
    /// The length of the received CRYPTO data in each packet number space.
    received: [u64; 3],
    /// The next TLS message to send.
    pub message: Vec<u8>,
    server_id: Vec<u8>,
    /// The server's connection IDs, for all connections whose packets were read from the socket.
    pub server_ids: BTreeSet<Vec<u8>>,
    number: u32,
    /// The number of bytes sent.
    pub sent: usize,
    is_confirmed: bool,
    close_code: Option<u64>,
}

/// Returns transport parameters with an empty `initial_source_connection_id`, and room for the
/// server's control stream.
pub fn parameters() -> Vec<u8> {
    [
        frame(0xf, &[]),
        frame(4, &[63]),
        frame(7, &[63]),
        frame(9, &[3]),
    ]
    .concat()
}

pub fn crypto(offset: usize, data: &[u8]) -> Vec<u8> {
    [
        &[6],
        &integer(offset as u64)[..],
        &integer(data.len() as u64),
        data,
    ]
    .concat()
}

impl Packets {
    pub fn new(address: SocketAddr, protocol: &str, parameters: Vec<u8>) -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.connect(address).unwrap();
        socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        let config = Arc::new(client_config(&[protocol]));
        let mut tls =
            ClientConnection::new(config, Version::V1, HOST.try_into().unwrap(), parameters)
                .unwrap();
        let mut message = Vec::new();
        tls.write_hs(&mut message);
        let server_id = fastrand::u64(..).to_be_bytes().to_vec();
        let suite = TLS13_AES_128_GCM_SHA256
            .tls13()
            .unwrap()
            .quic_suite()
            .unwrap();
        let keys = vec![suite.keys(&server_id, Side::Client, Version::V1)];
        let (received, server_ids, number, sent, is_confirmed, close_code) = Default::default();
        Self {
            socket,
            tls,
            keys,
            received,
            message,
            server_id,
            server_ids,
            number,
            sent,
            is_confirmed,
            close_code,
        }
    }

    /// Sends a valid ClientHello.
    pub fn hello(address: SocketAddr) -> Self {
        Self::new(address, "h3", parameters()).with_message_sent(INITIAL)
    }

    /// Returns another client on the same socket, which reveals the order of the server's packets.
    pub fn sibling(&self) -> Self {
        let socket = self.socket.try_clone().unwrap();
        Self {
            socket,
            ..Self::new(self.socket.peer_addr().unwrap(), "h3", parameters())
        }
    }

    /// Continues the handshake until the server reads packets of `space`.
    pub fn ready_for(address: SocketAddr, space: usize) -> Self {
        let mut client = Self::hello(address);
        client.receive_until(|client| client.keys.len() > ONE_RTT);
        if space == ONE_RTT {
            client = client.with_message_sent(HANDSHAKE);
            client.receive_until(|client| client.is_confirmed);
        }
        client
    }

    pub fn with_message_sent(mut self, space: usize) -> Self {
        let mut frames = crypto(0, &std::mem::take(&mut self.message));
        frames.resize(frames.len().max(1200), 0);
        self.send(space, 0, &frames);
        self
    }

    /// Sends a packet. `flipped` has the bits to invert in its first byte.
    pub fn send(&mut self, space: usize, flipped: u8, frames: &[u8]) {
        let id = &self.server_id[..];
        let length = integer(4 + frames.len() as u64 + 16);
        let mut packet = match space {
            INITIAL => [&[0xc3, 0, 0, 0, 1, id.len() as u8], id, &[0, 0], &length].concat(),
            HANDSHAKE => [&[0xe3, 0, 0, 0, 1, id.len() as u8], id, &[0], &length].concat(),
            _ => [&[0x43], id].concat(),
        };
        packet[0] ^= flipped;
        packet.extend(self.number.to_be_bytes());
        let (keys, mut payload) = (&self.keys[space].local, frames.to_vec());
        let tag = keys
            .packet
            .encrypt_in_place(self.number.into(), &packet, &mut payload)
            .unwrap();
        payload.extend(tag.as_ref());
        let (start, number) = packet.split_last_chunk_mut::<4>().unwrap();
        keys.header
            .encrypt_in_place(&payload[..16], &mut start[0], number)
            .unwrap();
        self.sent += self.socket.send(&[packet, payload].concat()).unwrap();
        self.number += 1;
    }

    pub fn gets_retry(&self) -> bool {
        let mut first = [0];
        self.socket.peek(&mut first).unwrap();
        first[0] & 0xb0 == 0xb0
    }

    pub fn queued_bytes(&self) -> usize {
        self.socket.set_nonblocking(true).unwrap();
        std::iter::from_fn(|| self.socket.recv(&mut [0; 2048]).ok()).sum()
    }

    /// Waits for CONNECTION_CLOSE, and returns its error code.
    pub fn closed(&mut self) -> Option<u64> {
        self.receive_until(|_| false);
        self.close_code
    }

    fn receive_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let mut datagram = [0; 2048];
        while !is_done(self) && self.close_code.is_none() {
            let Ok(length) = self.socket.recv(&mut datagram) else {
                return;
            };
            let mut rest = &datagram[..length];
            while self.read_packet(&mut rest).is_some() {}
        }
    }

    fn read_packet(&mut self, rest: &mut &[u8]) -> Option<()> {
        let start = *rest;
        let space = match rest.split_off_first()? & 0xb0 {
            0x80 => INITIAL,
            0xa0 => HANDSHAKE,
            _ => ONE_RTT,
        };
        let mut length = rest.len();
        if space != ONE_RTT {
            // Skip the version and the empty destination ID.
            rest.split_off(..5)?;
            self.server_id = take_counted(rest)?.to_vec();
            self.server_ids.insert(self.server_id.clone());
            // Skip the empty token.
            rest.split_off(..usize::from(space == INITIAL))?;
            length = take_integer(rest)? as usize;
        }
        let mut header = start[..start.len() - rest.len()].to_vec();
        let (keys, mut payload) = (
            &self.keys.get(space)?.remote,
            rest.split_off(..length)?.to_vec(),
        );
        let (number, sample) = payload.split_at_mut(4);
        keys.header
            .decrypt_in_place(&sample[..16], &mut header[0], number)
            .ok()?;
        let (number, payload) = payload.split_at_mut(usize::from(header[0] & 3) + 1);
        header.extend(&*number);
        let number = number
            .iter()
            .fold(0, |number, byte| number << 8 | u64::from(*byte));
        let mut frames = keys
            .packet
            .decrypt_in_place(number, &header, payload)
            .ok()?;
        while self.read_frame(space, &mut frames).is_some() {}
        Some(())
    }

    /// Returns `None` at the first frame that the tests do not need.
    fn read_frame(&mut self, space: usize, frames: &mut &[u8]) -> Option<()> {
        match take_integer(frames)? {
            // PADDING, PING
            0 | 1 => {}
            // ACK
            2 => {
                let [_, _, ranges, _] = [(); 4].map(|()| take_integer(frames));
                (0..2 * ranges?).try_for_each(|_| take_integer(frames).map(drop))?;
            }
            // CRYPTO
            6 => {
                let (offset, data) = (take_integer(frames)?, take_counted(frames)?);
                let new = data.get(self.received[space].checked_sub(offset)? as usize..)?;
                self.received[space] += new.len() as u64;
                let spaces = [Space::Initial, Space::Handshake, Space::ApplicationData];
                self.tls.read_hs_in_space(new, spaces[space]).ok()?;
                while let Some(change) = self.tls.write_hs(&mut self.message) {
                    let (KeyChange::Handshake { keys } | KeyChange::OneRtt { keys, .. }) = change;
                    self.keys.push(keys);
                }
            }
            // CONNECTION_CLOSE
            0x1c | 0x1d => {
                self.close_code = take_integer(frames);
                return None;
            }
            // HANDSHAKE_DONE
            0x1e => self.is_confirmed = true,
            _ => return None,
        }
        Some(())
    }
}

fn take_counted<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_integer(bytes)?;
    bytes.split_off(..length as usize)
}
