//! DNS messages (RFC 1035): the queries and updates that DNS-01 requires, and their responses.

use std::fmt;
use std::net::IpAddr;

/// In bytes, on the wire.
const MAX_NAME: usize = 255;
const HEADER: usize = 12;
const RESPONSE: u16 = 0x8000;
const AUTHORITATIVE: u16 = 0x0400;
const RECURSION_DESIRED: u16 = 0x0100;
const OPCODE_UPDATE: u16 = 5 << 11;
const CLASS_IN: u16 = 1;
const CLASS_NONE: u16 = 254;
/// In seconds. Resolvers of the CA may keep the values of an earlier order this long.
const TTL: u32 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Type(pub u16);

impl Type {
    pub const A: Self = Self(1);
    pub const NS: Self = Self(2);
    pub const CNAME: Self = Self(5);
    pub const SOA: Self = Self(6);
    pub const TXT: Self = Self(16);
    pub const AAAA: Self = Self(28);
    pub const TSIG: Self = Self(250);
}

/// A response code, or the error of a TSIG record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code(pub u16);

impl Code {
    pub const NOERROR: Self = Self(0);
    pub const NXDOMAIN: Self = Self(3);
    pub const BADSIG: Self = Self(16);
    pub const BADKEY: Self = Self(17);
    pub const BADTIME: Self = Self(18);
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            0 => "NOERROR",
            1 => "FORMERR",
            2 => "SERVFAIL",
            3 => "NXDOMAIN",
            4 => "NOTIMP",
            5 => "REFUSED",
            9 => "NOTAUTH",
            10 => "NOTZONE",
            16 => "BADSIG",
            17 => "BADKEY",
            18 => "BADTIME",
            other => return write!(f, "code {other}"),
        })
    }
}

/// A domain name in lower case, without the final dot. Labels are printable ASCII; the root is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name(String);

impl Name {
    pub fn new(text: &str) -> Option<Self> {
        let text = text.strip_suffix('.').unwrap_or(text);
        let is_valid = text.len() + 2 <= MAX_NAME && text.split('.').all(|label| is_label(label.as_bytes()));
        is_valid.then(|| Self(text.to_ascii_lowercase()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn parent(&self) -> Option<Self> {
        self.0.split_once('.').map(|(_, parent)| Self(parent.to_owned()))
    }

    /// Without compression, which is also the canonical form.
    pub fn write(&self, out: &mut Vec<u8>) {
        for label in self.0.split_terminator('.') {
            out.push(label.len() as u8);
            out.extend(label.bytes());
        }
        out.push(0);
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn is_label(label: &[u8]) -> bool {
    (1..=63).contains(&label.len()) && label.iter().all(|byte| byte.is_ascii_graphic() && *byte != b'.')
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Add,
    Delete,
}

pub fn query(name: &Name, kind: Type) -> Vec<u8> {
    start(RECURSION_DESIRED, 0, name, kind)
}

/// An update (RFC 2136) of one TXT value, which leaves the other values of `name` as they are.
pub fn update(zone: &Name, change: Change, name: &Name, value: &str) -> Vec<u8> {
    let mut out = start(OPCODE_UPDATE, 1, zone, Type::SOA);
    let strings = value.as_bytes().chunks(255).flat_map(|text| [&[text.len() as u8], text].concat());
    let (class, ttl) = if change == Change::Add { (CLASS_IN, TTL) } else { (CLASS_NONE, 0) };
    write_record(&mut out, name, Type::TXT, class, ttl, &strings.collect::<Vec<_>>());
    out
}

fn start(flags: u16, updates: u16, name: &Name, kind: Type) -> Vec<u8> {
    let mut out = [fastrand::u16(..), flags, 1, 0, updates, 0].map(u16::to_be_bytes).concat();
    name.write(&mut out);
    out.extend([kind.0, CLASS_IN].map(u16::to_be_bytes).concat());
    out
}

pub fn write_record(out: &mut Vec<u8>, name: &Name, kind: Type, class: u16, ttl: u32, data: &[u8]) {
    name.write(out);
    out.extend([kind.0, class].map(u16::to_be_bytes).concat());
    out.extend(ttl.to_be_bytes());
    write_sized(out, data);
}

/// `data` is shorter than 64 KiB.
pub fn write_sized(out: &mut Vec<u8>, data: &[u8]) {
    out.extend((data.len() as u16).to_be_bytes());
    out.extend(data);
}

#[derive(Debug)]
pub struct Response {
    pub code: Code,
    pub is_authoritative: bool,
    pub answers: Vec<Record>,
    pub authority: Vec<Record>,
    pub signature: Option<Signature>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Record {
    pub name: Name,
    pub data: Data,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Data {
    Address(IpAddr),
    NameServer(Name),
    Alias(Name),
    StartOfZone,
    /// The strings of the record, joined.
    Text(Vec<u8>),
    Signature(Signature),
    Other,
}

/// A TSIG record (RFC 8945, section 4.2).
#[derive(Debug, PartialEq, Eq)]
pub struct Signature {
    /// The message as it was before the record was added.
    pub signed: Vec<u8>,
    /// Time Signed and Fudge.
    pub timers: [u8; 8],
    pub mac: Vec<u8>,
    pub error: Code,
    pub other: Vec<u8>,
}

impl Response {
    /// `None` if the message is malformed, or not a response.
    pub fn parse(message: &[u8]) -> Option<Self> {
        let mut reader = Reader { message, at: 2 };
        let flags = reader.number().filter(|flags| flags & RESPONSE != 0)?;
        let [questions, answers, authority, additional] = [(); 4].map(|()| reader.number());
        for _ in 0..questions? {
            reader.name()?;
            reader.take(4)?;
        }
        let mut section =
            |count: Option<u16>| (0..count?).map(|_| reader.record()).collect::<Option<Vec<_>>>();
        let (answers, authority) = (section(answers)?, section(authority)?);
        let signature = match section(additional)?.pop() {
            Some(Record { data: Data::Signature(signature), .. }) => Some(signature),
            _ => None,
        };
        let is_authoritative = flags & AUTHORITATIVE != 0;
        Some(Self { code: Code(flags & 0xf), is_authoritative, answers, authority, signature })
    }

    /// The answers for `name` itself, without those for the target of a CNAME.
    pub fn answers_for<'a>(&'a self, name: &'a Name) -> impl Iterator<Item = &'a Data> {
        self.answers.iter().filter(move |record| record.name == *name).map(|record| &record.data)
    }
}

struct Reader<'a> {
    message: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let bytes = self.message.get(self.at..self.at + length)?;
        self.at += length;
        Some(bytes)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn number(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    fn sized(&mut self) -> Option<&'a [u8]> {
        let length = self.number()?;
        self.take(length.into())
    }

    fn name(&mut self) -> Option<Name> {
        let (mut text, mut end) = (String::new(), None);
        // Each label can be followed by a pointer. More steps are a loop.
        for _ in 0..MAX_NAME {
            match self.array()? {
                [0] => {
                    self.at = end.unwrap_or(self.at);
                    text.pop();
                    return Some(Name(text));
                }
                [high @ 0xc0..=0xff] => {
                    let [low] = self.array()?;
                    end.get_or_insert(self.at);
                    self.at = u16::from_be_bytes([high & 0x3f, low]).into();
                }
                [length] => {
                    let fits = |label: &&[u8]| is_label(label) && text.len() + label.len() + 2 <= MAX_NAME;
                    let label = self.take(length.into()).filter(fits)?;
                    text.extend(label.iter().map(|byte| char::from(byte.to_ascii_lowercase())).chain(['.']));
                }
            }
        }
        None
    }

    fn record(&mut self) -> Option<Record> {
        let start = self.at;
        let (name, kind) = (self.name()?, Type(self.number()?));
        // Class and TTL.
        self.take(6)?;
        let length = self.sized()?.len();
        let mut data = Reader { message: &self.message[..self.at], at: self.at - length };
        let data = match kind {
            Type::A => Data::Address(data.array::<4>()?.into()),
            Type::AAAA => Data::Address(data.array::<16>()?.into()),
            Type::NS => Data::NameServer(data.name()?),
            Type::CNAME => Data::Alias(data.name()?),
            Type::SOA => Data::StartOfZone,
            Type::TXT => Data::Text(data.strings()?),
            Type::TSIG if self.at == self.message.len() => Data::Signature(data.signature(start)?),
            _ => Data::Other,
        };
        Some(Record { name, data })
    }

    fn strings(&mut self) -> Option<Vec<u8>> {
        let mut text = Vec::new();
        while let Some([length]) = self.array() {
            text.extend(self.take(length.into())?);
        }
        Some(text)
    }

    /// `start` is the position of the record.
    fn signature(&mut self, start: usize) -> Option<Signature> {
        // The MAC covers the names of key and algorithm.
        self.name()?;
        let (timers, mac, id) = (self.array()?, self.sized()?.to_vec(), self.take(2)?);
        let (error, other) = (Code(self.number()?), self.sized()?.to_vec());
        let additional = Reader { message: self.message, at: HEADER - 2 }.number()?.checked_sub(1)?;
        let (header, records) = (&self.message[2..HEADER - 2], &self.message[HEADER..start]);
        let signed = [id, header, &additional.to_be_bytes(), records].concat();
        Some(Signature { signed, timers, mac, error, other })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `A.example CNAME b.example`, `b.example TXT "x" "y"`, and the SOA of `example`, all compressed.
    const COMPRESSED: &[u8] = b"\0\x01\x84\x03\0\x01\0\x02\0\x01\0\0\x01A\x07example\0\0\x10\0\x01\
        \xc0\x0c\0\x05\0\x01\0\0\0\x0a\0\x04\x01b\xc0\x0e\
        \xc0\x27\0\x10\0\x01\0\0\0\x0a\0\x04\x01x\x01y\
        \xc0\x0e\0\x06\0\x01\0\0\0\x0a\0\0";

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    #[test]
    fn compressed_names_and_split_texts_are_read() {
        let response = Response::parse(COMPRESSED).unwrap();
        let answers = [
            Record { name: name("a.example"), data: Data::Alias(name("b.example")) },
            Record { name: name("b.example"), data: Data::Text(b"xy".into()) },
        ];
        assert_eq!((response.code, response.is_authoritative), (Code::NXDOMAIN, true));
        assert_eq!(response.answers, answers);
        assert_eq!(response.authority, [Record { name: name("example"), data: Data::StartOfZone }]);
    }

    #[test]
    fn loops_and_truncated_messages_are_malformed() {
        for question in [&b"\xc0\x0c"[..], b"\x01a\xc0\x0c"] {
            assert!(
                Response::parse(&[b"\0\x01\x80\0\0\x01\0\0\0\0\0\0", question, b"\0\x01\0\x01"].concat())
                    .is_none()
            );
        }
        assert!((0..COMPRESSED.len()).all(|length| Response::parse(&COMPRESSED[..length]).is_none()));
    }

    #[test]
    fn the_longest_name_is_written_and_read() {
        let longest = format!("{0}.{0}.{0}.{1}", "a".repeat(63), "b".repeat(61));
        assert_eq!(Name::new(&format!("{longest}b")), None);
        let mut message = Vec::new();
        name(&longest).write(&mut message);
        assert_eq!(Reader { message: &message, at: 0 }.name(), Some(name(&longest)));
    }

    #[test]
    fn damaged_messages_never_panic() {
        let mut random = fastrand::Rng::with_seed(2136);
        let signed = include_bytes!("../../../../../fuzz/seeds/dns_response/signed");
        for _ in 0..20_000 {
            let mut message = if random.bool() { COMPRESSED } else { signed }.to_vec();
            for _ in 0..random.u8(1..4) {
                let position = random.usize(..message.len());
                message[position] = random.u8(..);
            }
            crate::fuzz::dns_response(&message);
        }
    }
}
