//! Transaction signatures (RFC 8945), which authenticate an update and its response.

use aws_lc_rs::hmac;
use serde::Deserialize;

use super::message::{Code, Name, Response, Type, write_record, write_sized};

const CLASS_ANY: u16 = 255;
/// Seconds by which the clocks may differ.
const FUDGE: u16 = 300;

#[derive(Clone, Copy, Default, Deserialize)]
pub enum Algorithm {
    #[default]
    #[serde(rename = "hmac-sha256")]
    Sha256,
    #[serde(rename = "hmac-sha384")]
    Sha384,
    #[serde(rename = "hmac-sha512")]
    Sha512,
}

pub struct Key {
    name: Name,
    /// In wire format.
    algorithm: &'static [u8],
    secret: hmac::Key,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    #[error("the server does not know the key (BADKEY): check key-name and algorithm")]
    UnknownKey,
    #[error("the server has another secret for the key (BADSIG): check key-file")]
    WrongSecret,
    #[error("the clocks of gateway and server differ by more than {FUDGE} s (BADTIME)")]
    Clock,
    #[error("the response is not signed with the key")]
    Unsigned,
}

impl Key {
    pub fn new(name: Name, algorithm: Algorithm, secret: &[u8]) -> Self {
        let (algorithm, hmac) = match algorithm {
            Algorithm::Sha256 => (b"\x0bhmac-sha256\0", hmac::HMAC_SHA256),
            Algorithm::Sha384 => (b"\x0bhmac-sha384\0", hmac::HMAC_SHA384),
            Algorithm::Sha512 => (b"\x0bhmac-sha512\0", hmac::HMAC_SHA512),
        };
        Self { name, algorithm, secret: hmac::Key::new(hmac, secret) }
    }

    /// Appends the signature to a message without additional records. Returns the MAC, which that of the response
    /// covers.
    pub fn sign(&self, message: &mut Vec<u8>, now: i64) -> Vec<u8> {
        let timers = (now << 16 | i64::from(FUDGE)).to_be_bytes();
        let variables = self.variables(timers, Code::NOERROR, &[]);
        let mac = hmac::sign(&self.secret, &[&message[..], &variables].concat()).as_ref().to_vec();
        let mut data = [self.algorithm, &timers].concat();
        write_sized(&mut data, &mac);
        // The original ID, no error and no other data.
        data.extend([&message[..2], &[0; 4]].concat());
        write_record(message, &self.name, Type::TSIG, CLASS_ANY, 0, &data);
        // ARCOUNT.
        message[11] = 1;
        mac
    }

    /// The time needs no check, because the response is bound to a request that was just signed.
    pub fn verify(&self, response: &Response, request_mac: &[u8]) -> Result<(), SignatureError> {
        let signature = response.signature.as_ref().ok_or(SignatureError::Unsigned)?;
        match signature.error {
            Code::BADKEY => return Err(SignatureError::UnknownKey),
            Code::BADSIG => return Err(SignatureError::WrongSecret),
            Code::BADTIME => return Err(SignatureError::Clock),
            _ => {}
        }
        let mut covered = Vec::new();
        write_sized(&mut covered, request_mac);
        covered.extend(&signature.signed);
        covered.extend(self.variables(signature.timers, signature.error, &signature.other));
        hmac::verify(&self.secret, &covered, &signature.mac).map_err(|_| SignatureError::Unsigned)
    }

    /// Section 4.3.3.
    fn variables(&self, timers: [u8; 8], error: Code, other: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        self.name.write(&mut out);
        out.extend(
            [&CLASS_ANY.to_be_bytes()[..], &[0; 4], self.algorithm, &timers, &error.0.to_be_bytes()].concat(),
        );
        write_sized(&mut out, other);
        out
    }
}

#[cfg(test)]
mod tests {
    use data_encoding::HEXLOWER;

    use super::*;

    /// The response of Knot 3.2 to an update with `REQUEST_MAC`.
    const RESPONSE: &[u8] = include_bytes!("../../../../../fuzz/seeds/dns_response/signed");
    const REQUEST_MAC: &str = "33368b9688dcae2366db29c209ab3ec75a972f4f54b466e0dd02090551eb1331";

    #[test]
    fn a_response_counts_only_with_the_key_and_for_its_request() {
        let verify = |secret: &[u8], message: &[u8], mac: &[u8]| {
            let key = Key::new(Name::new("portcullis").unwrap(), Algorithm::Sha256, secret);
            key.verify(&Response::parse(message).unwrap(), mac)
        };
        let mac = HEXLOWER.decode(REQUEST_MAC.as_bytes()).unwrap();
        let mut refused = RESPONSE.to_vec();
        refused[3] |= 5;
        assert_eq!(verify(b"secret", RESPONSE, &mac), Ok(()));
        assert_eq!(verify(b"other", RESPONSE, &mac), Err(SignatureError::Unsigned));
        assert_eq!(verify(b"secret", RESPONSE, &[0; 32]), Err(SignatureError::Unsigned));
        assert_eq!(verify(b"secret", &refused, &mac), Err(SignatureError::Unsigned));
    }
}
