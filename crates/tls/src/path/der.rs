//! Minimal DER reader that returns slices of its input, to locate elements in certificates and revocation lists.
//! webpki or x509-parser has validated the DER before.

/// Returns tag, contents and the bytes after the first element. `None` if the input is too short or the length field
/// has more than three bytes.
pub(super) fn split(input: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, rest) = input.split_first()?;
    let (&first, rest) = rest.split_first()?;
    let (length, rest) = match first {
        0..=0x7f => (usize::from(first), rest),
        0x81..=0x83 => {
            let (bytes, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
            (bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)), rest)
        }
        _ => return None,
    };
    let (contents, rest) = rest.split_at_checked(length)?;
    Some((tag, contents, rest))
}

pub(super) fn contents(input: &[u8]) -> Option<&[u8]> {
    split(input).map(|(_, contents, _)| contents)
}

/// The elements of `input`, including their headers. Stops at invalid DER.
pub(super) fn elements(mut input: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (_, _, rest) = split(input)?;
        let element = input.get(..input.len() - rest.len())?;
        input = rest;
        Some(element)
    })
}

/// Position of the slice `part` in `whole`.
pub(super) fn offset(whole: &[u8], part: &[u8]) -> Option<usize> {
    let offset = part.as_ptr().addr().checked_sub(whole.as_ptr().addr())?;
    (offset + part.len() <= whole.len()).then_some(offset)
}
