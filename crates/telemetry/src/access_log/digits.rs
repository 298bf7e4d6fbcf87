//! Formats numbers, durations and addresses exactly as `fmt` does, but faster.

use core::fmt::NumBuffer;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

/// Up to this duration, the rounding error of an `f64` is far below a nanosecond.
const EXACT: Duration = Duration::from_secs(100_000);

pub fn number(out: &mut Vec<u8>, number: u64) {
    out.extend_from_slice(number.format_into(&mut NumBuffer::new()).as_bytes());
}

/// Returns the last three digits.
pub const fn three(number: u32) -> [u8; 3] {
    [
        b'0' + (number / 100 % 10) as u8,
        b'0' + (number / 10 % 10) as u8,
        b'0' + (number % 10) as u8,
    ]
}

/// Writes seconds with three decimals.
pub fn seconds(out: &mut Vec<u8>, duration: Duration) {
    thousandths::<1_000_000>(out, duration, || duration.as_secs_f64());
}

/// Writes milliseconds with three decimals.
pub fn milliseconds(out: &mut Vec<u8>, duration: Duration) {
    thousandths::<1_000>(out, duration, || duration.as_secs_f64() * 1e3);
}

/// Writes the same text as `{:.3}` does for `float()`. `STEP` is the unit of the last decimal, in
/// nanoseconds.
fn thousandths<const STEP: u64>(
    out: &mut Vec<u8>,
    duration: Duration,
    float: impl FnOnce() -> f64,
) {
    let nanos = duration.as_nanos() as u64;
    // For a long duration, or halfway between two steps, the rounding error of the float decides
    // the last decimal. Integers cannot reproduce that.
    if duration > EXACT || nanos % STEP == STEP / 2 {
        // Writing into a vector cannot fail.
        _ = write!(out, "{:.3}", float());
        return;
    }

    let steps = (nanos + STEP / 2) / STEP;
    number(out, steps / 1000);
    let [tenths, hundredths, thousandths] = three((steps % 1000) as u32);
    out.extend_from_slice(&[b'.', tenths, hundredths, thousandths]);
}

pub fn address(out: &mut Vec<u8>, address: IpAddr) {
    match address {
        IpAddr::V4(address) => ipv4(out, address),
        IpAddr::V6(address) => ipv6(out, address),
    }
}

pub fn socket(out: &mut Vec<u8>, socket: SocketAddr) {
    match socket {
        SocketAddr::V4(socket) => ipv4(out, *socket.ip()),
        SocketAddr::V6(socket) => {
            out.push(b'[');
            ipv6(out, *socket.ip());
            if socket.scope_id() != 0 {
                out.push(b'%');
                number(out, socket.scope_id().into());
            }
            out.push(b']');
        }
    }
    out.push(b':');
    number(out, socket.port().into());
}

/// Each octet's digits followed by a dot, and the length of that text.
static OCTETS: [([u8; 4], u8); 256] = {
    let mut all = [([0; 4], 0); 256];
    let mut octet = 0;
    while octet < all.len() {
        let [hundreds, tens, ones] = three(octet as u32);
        all[octet] = match octet {
            0..10 => ([ones, b'.', 0, 0], 2),
            10..100 => ([tens, ones, b'.', 0], 3),
            _ => ([hundreds, tens, ones, b'.'], 4),
        };
        octet += 1;
    }
    all
};

fn ipv4(out: &mut Vec<u8>, address: Ipv4Addr) {
    for octet in address.octets() {
        let (text, length) = OCTETS[usize::from(octet)];
        let end = out.len() + usize::from(length);
        // Copying all four bytes and truncating avoids a call to `memcpy`.
        out.extend_from_slice(&text);
        out.truncate(end);
    }
    out.pop();
}

/// Writes the canonical text of RFC 5952.
fn ipv6(out: &mut Vec<u8>, address: Ipv6Addr) {
    if let Some(mapped) = address.to_ipv4_mapped() {
        out.extend_from_slice(b"::ffff:");
        ipv4(out, mapped);
        return;
    }

    // The longest run of two or more zeros becomes `::`. The first run wins a tie (section 4.2).
    let segments = address.segments();
    let mut zeros = 0..0;
    let mut start = 0;
    for (end, segment) in (1..).zip(segments) {
        if segment != 0 {
            start = end;
        } else if end - start > zeros.len().max(1) {
            zeros = start..end;
        }
    }

    for (at, segment) in segments.into_iter().enumerate() {
        if zeros.contains(&at) {
            if at == zeros.start {
                out.extend_from_slice(b"::");
            }
            continue;
        }

        // No colon precedes the first segment or the one after `::`.
        if at != zeros.end && at != 0 {
            out.push(b':');
        }
        // Leading zeros are left out (section 4.1).
        for shift in [12, 8, 4, 0] {
            if segment >> shift != 0 || shift == 0 {
                out.push(b"0123456789abcdef"[usize::from(segment >> shift & 15)]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddrV6;

    use proptest::prelude::*;

    use super::*;

    fn text<T>(write: fn(&mut Vec<u8>, T), value: T) -> String {
        let mut out = Vec::new();
        write(&mut out, value);
        String::from_utf8(out).unwrap()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4000))]

        #[test]
        fn durations_match_fmt(
            whole in prop_oneof![0..2_u64, 0..200_000_u64, any::<u64>()],
            nanos in prop_oneof![0..1_000_000_000_u32, (0..2000_u32).prop_map(|it| it * 500_000)],
            more in prop_oneof![Just(0_u32), Just(1), Just(499), Just(500), Just(501)],
        ) {
            let duration = Duration::new(whole, (nanos + more) % 1_000_000_000);
            prop_assert_eq!(text(seconds, duration), format!("{:.3}", duration.as_secs_f64()));
            prop_assert_eq!(text(milliseconds, duration), format!("{:.3}", duration.as_secs_f64() * 1e3));
        }

        #[test]
        fn addresses_match_fmt(
            octets: [u8; 4],
            segments in prop::array::uniform8(prop_oneof![3 => Just(0), 1 => 0..300_u16, 1 => any::<u16>()]),
            port: u16,
            scope in 0..2_u32,
        ) {
            let (v4, v6) = (Ipv4Addr::from(octets), Ipv6Addr::from(segments));
            let scoped = SocketAddrV6::new(v6, port, 0, scope).into();
            for it in [SocketAddr::from((v4, port)), (v4.to_ipv6_mapped(), port).into(), scoped] {
                prop_assert_eq!(text(socket, it), it.to_string());
                prop_assert_eq!(text(address, it.ip()), it.ip().to_string());
            }
        }
    }
}
