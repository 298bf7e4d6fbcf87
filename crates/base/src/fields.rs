//! The header section of a message: one block of text, and a list of its lines in the order in
//! which they arrived (`docs/adr/0064-a-flat-block-of-fields.md`).

mod known;
mod value;

use std::borrow::Borrow;
use std::{fmt, mem};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};

pub use value::{AsValue, NotAscii, Value};

/// Room for what the gateway adds to a message.
const SPARE_LINES: usize = 4;
const SPARE_TEXT: usize = 160;

/// The header or trailer fields of a message. It takes the place of `http::HeaderMap`.
#[derive(Clone, Default)]
pub struct Fields {
    /// Contains the values, and text that no line refers to.
    text: Vec<u8>,
    lines: Vec<Line>,
    /// The names that are not in [`known::NAMES`]. Their numbers follow those.
    other_names: Vec<HeaderName>,
    hashes: HashFilter,
}

/// A field line. Its value is `start..end` in the text of the block.
#[derive(Clone, Copy)]
struct Line {
    start: u32,
    end: u32,
    /// The number of the name: an index into the known names, followed by `other_names`.
    name: u32,
    hash: u16,
    is_sensitive: bool,
}

/// Contains the hash of each name that was ever added, and some others. It answers most lookups of
/// an absent field.
#[derive(Clone, Copy, Default)]
struct HashFilter([u64; 4]);

impl HashFilter {
    #[inline]
    fn add(&mut self, hash: u16) {
        self.0[usize::from(hash / 64 % 4)] |= 1 << (hash % 64);
    }

    #[inline]
    fn may_contain(&self, hash: u16) -> bool {
        self.0[usize::from(hash / 64 % 4)] & 1 << (hash % 64) != 0
    }
}

impl Fields {
    pub fn new() -> Self {
        Self::default()
    }

    /// Reserves room for this many lines and bytes of values, plus what the gateway adds.
    #[inline]
    pub fn with_capacity(lines: usize, bytes: usize) -> Self {
        Self {
            text: Vec::with_capacity(bytes + SPARE_TEXT),
            lines: Vec::with_capacity(lines + SPARE_LINES),
            ..Self::default()
        }
    }

    /// Copies an HTTP/1 `head`, and indexes its lines. Returns `None` for a name that is too long.
    ///
    /// `parsed` must be the result of httparse for `head`, which has validated the values.
    pub fn parsed(head: &[u8], parsed: &[httparse::Header<'_>]) -> Option<Self> {
        let mut fields = Self::with_capacity(parsed.len(), head.len());
        fields.text.extend_from_slice(head);

        for httparse::Header { name, value } in parsed {
            let hash = known::hash(name.as_bytes());
            let name = match known::number(name.as_bytes(), hash) {
                Some(number) => number,
                None => fields.add_name(HeaderName::from_bytes(name.as_bytes()).ok()?),
            };

            // The value is a slice of `head`, so it has the same offset in the copy.
            let start = value.as_ptr().addr().wrapping_sub(head.as_ptr().addr()) as u32;
            let end = start.wrapping_add(value.len() as u32);
            fields.hashes.add(hash);
            fields.lines.push(Line {
                start,
                end,
                name,
                hash,
                is_sensitive: false,
            });
        }
        Some(fields)
    }

    /// The number of lines.
    #[inline]
    pub fn len(&self) -> usize {
        self.lines.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// The most [work](crate::work) that a lookup takes, for callers whose number of lookups a
    /// tenant decides.
    #[inline]
    pub fn lookup_cost(&self, name: &HeaderName) -> usize {
        let hash = hash(name);
        let alike = self
            .candidates(hash)
            .iter()
            .filter(|line| line.hash == hash)
            .count();
        self.candidates(hash).len() * 8 + alike * (20 + name.as_str().len() / 8)
    }

    /// The lines of one name need not be adjacent.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = (&HeaderName, Value<'_>)> + Clone {
        self.lines
            .iter()
            .map(|line| (self.name(line), self.value(line)))
    }

    /// The name of each line.
    #[inline]
    pub fn names(&self) -> impl Iterator<Item = &HeaderName> + Clone {
        self.lines.iter().map(|line| self.name(line))
    }

    /// Whether a name may have other punctuation than `-`.
    #[inline]
    pub fn may_have_odd_names(&self) -> bool {
        let is_usual = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        !self
            .other_names
            .iter()
            .all(|name| name.as_str().bytes().all(is_usual))
    }

    /// The first line of a field.
    #[inline(always)]
    pub fn get(&self, name: impl Borrow<HeaderName>) -> Option<Value<'_>> {
        let place = self.position(name.borrow())?;
        self.lines.get(place).map(|line| self.value(line))
    }

    #[inline(always)]
    pub fn get_all<N: Borrow<HeaderName>>(
        &self,
        name: N,
    ) -> impl Iterator<Item = Value<'_>> + use<'_, N> {
        let hash = hash(name.borrow());
        let lines = self.candidates(hash).iter();
        lines
            .filter(move |line| self.is_of(line, name.borrow(), hash))
            .map(|line| self.value(line))
    }

    #[inline(always)]
    pub fn contains(&self, name: impl Borrow<HeaderName>) -> bool {
        self.position(name.borrow()).is_some()
    }

    /// Replaces all lines of a field, at the place of the first.
    #[inline(always)]
    pub fn insert(&mut self, name: impl Borrow<HeaderName>, value: impl AsValue) {
        match self.position(name.borrow()) {
            Some(place) => self.replace(place, name.borrow(), value.as_value()),
            None => self.push(name.borrow(), value.as_value()),
        }
    }

    #[inline]
    pub fn append(&mut self, name: impl Borrow<HeaderName>, value: impl AsValue) {
        self.push(name.borrow(), value.as_value());
    }

    /// Removes all lines of a field.
    #[inline(always)]
    pub fn remove(&mut self, name: impl Borrow<HeaderName>) {
        if let Some(place) = self.position(name.borrow()) {
            self.remove_from(place, name.borrow());
        }
    }

    /// Removes all lines of a field, and returns the first.
    pub fn take(&mut self, name: impl Borrow<HeaderName>) -> Option<HeaderValue> {
        let first = self.get(name.borrow())?.owned();
        self.remove(name);
        Some(first)
    }

    /// Removes the lines whose name `is_removed`.
    pub fn remove_if(&mut self, mut is_removed: impl FnMut(&HeaderName) -> bool) {
        let Self {
            lines, other_names, ..
        } = self;
        lines.retain(|line| !is_removed(name_of(line, other_names)));
    }

    /// Replaces the fields that `other` has.
    pub fn insert_all(&mut self, other: &Self) {
        self.remove_if(|name| other.contains(name));
        self.extend(other.iter());
    }

    /// Replaces the value of each line for which `change` returns one.
    pub fn edit(&mut self, mut change: impl FnMut(&HeaderName, Value<'_>) -> Option<HeaderValue>) {
        for place in 0..self.lines.len() {
            let line = self.lines[place];
            if let Some(value) = change(self.name(&line), self.value(&line)) {
                let (start, end) = self.add_text(value.as_bytes());
                self.lines[place] = Line { start, end, ..line };
            }
        }
    }

    /// Makes one line of all lines of a field (RFC 9110, section 5.3). Empty ones add no separator.
    pub fn join(&mut self, name: &HeaderName, separator: Value<'_>) {
        let Some(place) = self.position(name) else {
            return;
        };

        // The joined value is built at the end of the text, and the first line then refers to it.
        let first = self.lines[place];
        let start = self.text.len();
        let mut is_sensitive = false;
        for next in place..self.lines.len() {
            let line = self.lines[next];
            if self.is_of(&line, name, first.hash) {
                if self.text.len() > start && line.end > line.start {
                    self.text.extend_from_slice(separator.bytes);
                }
                self.text
                    .extend_from_within(line.start as usize..line.end as usize);
                is_sensitive |= line.is_sensitive;
            }
        }

        self.lines[place] = Line {
            start: start as u32,
            end: self.text.len() as u32,
            is_sensitive,
            ..first
        };
        self.remove_from(place + 1, name);
    }

    /// The lines for a `HeaderMap`. Their values share one buffer.
    pub fn owned(&self) -> impl Iterator<Item = (&HeaderName, HeaderValue)> {
        let text = Bytes::copy_from_slice(&self.text);
        self.lines.iter().filter_map(move |line| {
            let mut value =
                HeaderValue::from_maybe_shared(text.slice(line.start as usize..line.end as usize))
                    .ok()?;
            value.set_sensitive(line.is_sensitive);
            Some((self.name(line), value))
        })
    }

    /// `None` if there are more lines than a `HeaderMap` can hold.
    pub fn to_map(&self) -> Option<HeaderMap> {
        let mut map = HeaderMap::try_with_capacity(self.len()).ok()?;
        for (name, value) in self.owned() {
            map.try_append(name, value).ok()?;
        }
        Some(map)
    }

    #[inline]
    fn name(&self, line: &Line) -> &HeaderName {
        name_of(line, &self.other_names)
    }

    #[inline]
    fn value(&self, line: &Line) -> Value<'_> {
        let bytes = self
            .text
            .get(line.start as usize..line.end as usize)
            .unwrap_or_default();
        Value {
            bytes,
            is_sensitive: line.is_sensitive,
        }
    }

    /// The lines that a search for `hash` has to read: all or none.
    #[inline]
    fn candidates(&self, hash: u16) -> &[Line] {
        if self.hashes.may_contain(hash) {
            &self.lines
        } else {
            &[]
        }
    }

    #[inline]
    fn is_of(&self, line: &Line, name: &HeaderName, hash: u16) -> bool {
        line.hash == hash && self.name(line) == name
    }

    #[inline(always)]
    fn position(&self, name: &HeaderName) -> Option<usize> {
        let hash = hash(name);
        if self.hashes.may_contain(hash) {
            self.search(name, hash)
        } else {
            None
        }
    }

    fn search(&self, name: &HeaderName, hash: u16) -> Option<usize> {
        self.lines
            .iter()
            .position(|line| self.is_of(line, name, hash))
    }

    fn push(&mut self, name: &HeaderName, value: Value<'_>) {
        let (start, end) = self.add_text(value.bytes);
        let hash = hash(name);
        let name =
            known::number(name.as_ref(), hash).unwrap_or_else(|| self.add_name(name.clone()));
        self.hashes.add(hash);
        self.lines.push(Line {
            start,
            end,
            name,
            hash,
            is_sensitive: value.is_sensitive,
        });
    }

    fn replace(&mut self, place: usize, name: &HeaderName, value: Value<'_>) {
        let (start, end) = self.add_text(value.bytes);
        self.lines[place] = Line {
            start,
            end,
            is_sensitive: value.is_sensitive,
            ..self.lines[place]
        };
        self.remove_from(place + 1, name);
    }

    /// Removes the lines of `name` from `place` on, and keeps the order of the others.
    fn remove_from(&mut self, place: usize, name: &HeaderName) {
        let hash = hash(name);
        let mut kept = place;
        for next in place..self.lines.len() {
            let line = self.lines[next];
            if !self.is_of(&line, name, hash) {
                self.lines[kept] = line;
                kept += 1;
            }
        }
        self.lines.truncate(kept);
    }

    fn add_name(&mut self, name: HeaderName) -> u32 {
        self.other_names.push(name);
        (known::NAMES.len() + self.other_names.len() - 1) as u32
    }

    #[inline]
    fn add_text(&mut self, text: &[u8]) -> (u32, u32) {
        if self.text.capacity() - self.text.len() < text.len() {
            self.make_room(text.len());
        }
        let start = self.text.len();
        self.text.extend_from_slice(text);
        (start as u32, self.text.len() as u32)
    }

    /// Drops the text of removed lines, so that rules that replace a long value again and again
    /// take no more memory.
    #[cold]
    fn make_room(&mut self, more: usize) {
        let used: usize = self
            .lines
            .iter()
            .map(|line| (line.end - line.start) as usize)
            .sum();
        let old = mem::replace(
            &mut self.text,
            Vec::with_capacity(2 * used + more + SPARE_TEXT),
        );

        for line in &mut self.lines {
            let start = self.text.len() as u32;
            self.text.extend_from_slice(
                old.get(line.start as usize..line.end as usize)
                    .unwrap_or_default(),
            );
            line.start = start;
            line.end = self.text.len() as u32;
        }
    }
}

#[inline(always)]
fn hash(name: &HeaderName) -> u16 {
    known::hash(name.as_str().as_bytes())
}

#[inline]
fn name_of<'a>(line: &Line, other_names: &'a [HeaderName]) -> &'a HeaderName {
    let number = line.name as usize;
    known::NAMES
        .get(number)
        .unwrap_or_else(|| &other_names[number - known::NAMES.len()])
}

impl<N: Borrow<HeaderName>, V: AsValue> Extend<(N, V)> for Fields {
    /// Appends the lines, and keeps existing ones of the same name.
    fn extend<I: IntoIterator<Item = (N, V)>>(&mut self, lines: I) {
        lines
            .into_iter()
            .for_each(|(name, value)| self.append(name, value));
    }
}

impl<N: Borrow<HeaderName>, V: AsValue> FromIterator<(N, V)> for Fields {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(lines: I) -> Self {
        let mut fields = Self::new();
        fields.extend(lines);
        fields
    }
}

impl From<&HeaderMap> for Fields {
    fn from(map: &HeaderMap) -> Self {
        let mut fields = Self::with_capacity(map.len(), 64 * map.len().min(16));
        fields.extend(map);
        fields
    }
}

/// The order of all lines counts.
impl PartialEq for Fields {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Fields {}

impl fmt::Debug for Fields {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests;
