//! Reads the DER of extensions and revocation lists without copying. Each function returns `None` for invalid input,
//! and never a part of it.

pub const BOOLEAN: u8 = 0x01;
pub const INTEGER: u8 = 0x02;
pub const BIT_STRING: u8 = 0x03;
pub const OCTET_STRING: u8 = 0x04;
pub const OID: u8 = 0x06;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;

#[derive(Clone, Copy)]
pub struct Element<'a> {
    pub tag: u8,
    pub contents: &'a [u8],
    /// With the tag and the length.
    pub whole: &'a [u8],
}

impl<'a> Element<'a> {
    /// `input` is exactly one element.
    pub fn read(input: &'a [u8]) -> Option<Self> {
        Self::first(input).filter(|it| it.whole.len() == input.len())
    }

    fn first(input: &'a [u8]) -> Option<Self> {
        let [tag, first, rest @ ..] = input else {
            return None;
        };
        let (length, rest) = match first {
            0..=0x7f => (usize::from(*first), rest),
            0x81..=0x84 => {
                let (bytes, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                (
                    bytes
                        .iter()
                        .fold(0, |length, byte| length << 8 | usize::from(*byte)),
                    rest,
                )
            }
            _ => return None,
        };
        let contents = rest.get(..length)?;
        Some(Self {
            tag: *tag,
            contents,
            whole: input.get(..input.len() - rest.len() + length)?,
        })
    }

    pub fn expect(self, tag: u8) -> Option<&'a [u8]> {
        (self.tag == tag).then_some(self.contents)
    }

    /// The elements of a constructed one, whatever its tag.
    pub fn children(self) -> Option<Vec<Self>> {
        let mut rest = self.contents;
        let mut all = Vec::new();
        while !rest.is_empty() {
            let next = Self::first(rest)?;
            rest = rest.get(next.whole.len()..)?;
            all.push(next);
        }
        Some(all)
    }

    pub fn sequence(self) -> Option<Vec<Self>> {
        self.expect(SEQUENCE).and_then(|_| self.children())
    }

    pub fn is_true(self) -> bool {
        self.contents.iter().any(|byte| *byte != 0)
    }

    /// An INTEGER that is not negative. Saturates.
    pub fn count(self) -> Option<usize> {
        let add =
            |count: usize, byte: &u8| count.saturating_mul(256).saturating_add(usize::from(*byte));
        (*self.contents.first()? < 0x80).then(|| self.contents.iter().fold(0, add))
    }

    /// The first eight bits of a BIT STRING.
    pub fn flags(self) -> Option<u8> {
        Some(self.expect(BIT_STRING)?.get(1).copied().unwrap_or(0))
    }

    /// An INTEGER without redundant zeros, which some CAs write into serial numbers.
    pub fn integer(self) -> Option<&'a [u8]> {
        self.expect(INTEGER).map(minimal)
    }
}

pub fn minimal(mut integer: &[u8]) -> &[u8] {
    while let [0, 0..0x80, ..] = integer {
        integer = &integer[1..];
    }
    integer
}

pub fn encode(tag: u8, contents: &[u8]) -> Vec<u8> {
    let length = contents.len().to_be_bytes();
    let digits: Vec<_> = length.into_iter().skip_while(|byte| *byte == 0).collect();
    let head = match *digits {
        [] => vec![tag, 0],
        [short @ ..0x80] => vec![tag, short],
        _ => [&[tag, 0x80 | digits.len() as u8], &*digits].concat(),
    };
    [&head, contents].concat()
}

pub struct Extension<'a> {
    pub oid: &'a [u8],
    pub is_critical: bool,
    pub value: &'a [u8],
}

impl<'a> Extension<'a> {
    pub fn all(list: Element<'a>) -> Option<Vec<Self>> {
        let read = |extension: Element<'a>| {
            let (oid, is_critical, value) = match *extension.sequence()? {
                [oid, value] => (oid, false, value),
                [oid, critical @ Element { tag: BOOLEAN, .. }, value] => {
                    (oid, critical.is_true(), value)
                }
                _ => return None,
            };
            Some(Self {
                oid: oid.expect(OID)?,
                is_critical,
                value: value.expect(OCTET_STRING)?,
            })
        };
        list.sequence()?.into_iter().map(read).collect()
    }

    /// The last number of an OID below `id-ce`, which is 2.5.29.
    pub fn standard(&self) -> Option<u8> {
        if let [0x55, 0x1d, number] = self.oid {
            Some(*number)
        } else {
            None
        }
    }
}

/// The `keyIdentifier` of an authority key identifier.
pub fn authority_key(value: &[u8]) -> Option<Box<[u8]>> {
    Some(
        Element::read(value)?
            .sequence()?
            .first()?
            .expect(0x80)?
            .into(),
    )
}
