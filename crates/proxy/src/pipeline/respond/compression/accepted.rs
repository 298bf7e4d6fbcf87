//! `Accept-Encoding` (RFC 9110, section 12.5.3).

use http::header::ACCEPT_ENCODING;
use portcullis_base::fields::Fields;

use super::Coding;

/// Returns the coding with the highest weight, or the first one in a tie.
pub fn best(headers: &Fields, offered: impl Iterator<Item = Coding>) -> Option<Coding> {
    headers.get(ACCEPT_ENCODING)?;
    let weighted = offered
        .map(|coding| (weight(headers, coding), coding))
        .filter(|(weight, _)| *weight > 0);
    // `max_by_key` would return the last one in a tie.
    weighted
        .reduce(|best, next| if next.0 > best.0 { next } else { best })
        .map(|(_, coding)| coding)
}

/// Returns the coding's weight in thousandths. 0 means not acceptable.
pub fn weight(headers: &Fields, coding: Coding) -> u32 {
    weight_of(headers, coding.name())
}

/// Like [`weight`], for the name of a coding.
pub fn weight_of(headers: &Fields, coding: &str) -> u32 {
    let values = headers
        .get_all(ACCEPT_ENCODING)
        .filter_map(|value| value.to_str().ok());

    let mut wildcard = 0;
    for element in values.flat_map(|value| value.split(',')) {
        let mut parts = element.split(';');
        let name = parts.next().unwrap_or_default().trim();
        let mut weight = || parts.find_map(quality).unwrap_or(1000);
        if name.eq_ignore_ascii_case(coding) {
            return weight();
        }
        if name == "*" {
            wildcard = weight();
        }
    }
    wildcard
}

/// Parses a parameter such as `q=0.5`, in thousandths. An invalid value counts as 0.
fn quality(parameter: &str) -> Option<u32> {
    let (name, value) = parameter.split_once('=')?;
    if !name.trim().eq_ignore_ascii_case("q") {
        return None;
    }

    let quality = value
        .trim()
        .parse::<f32>()
        .ok()
        .filter(|quality| (0.0..=1.0).contains(quality));
    Some((quality.unwrap_or_default() * 1000.0) as u32)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn prefers_highest_weight_then_server_order() {
        let offered = || [Coding::Zstd, Coding::Brotli, Coding::Gzip].into_iter();
        for (accepted, expected) in [
            ("gzip, deflate, br, zstd", Some(Coding::Zstd)),
            ("gzip;q=1.0, br;q=0.5", Some(Coding::Gzip)),
            ("GZIP ; Q=0.2, *;q=0", Some(Coding::Gzip)),
            ("*", Some(Coding::Zstd)),
            ("*;q=0.5, zstd;q=0", Some(Coding::Brotli)),
            ("identity", None),
            ("gzip;q=0", None),
            ("gzip;q=nonsense", None),
            ("", None),
        ] {
            let headers =
                Fields::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static(accepted))]);
            assert_eq!(best(&headers, offered()), expected, "{accepted:?}");
        }
    }
}
