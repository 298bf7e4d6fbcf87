//! Rate limits.

use super::readers::{NETWORKS, NETWORKS_EXAMPLE, whole};
use super::row::{Annotation, OnInvalid::Closes, OnInvalid::Ignored, Reader, annotations};

const LIMIT: Reader<u32> =
    Reader { expects: "a number, or `0` for no limit", read: |value| whole(value.text) };

const FACTOR: Reader<u32> = Reader { expects: "a number", read: |value| whole(value.text) };

pub const ROWS: &[Annotation] = annotations! {
    /// Maximum requests per second of one client to all routes of the Ingress, plus a burst
    /// (`limit-burst-multiplier`). Further requests get **503** (setting `limit-req-status-code`). See
    /// `whitelist-source-range` for the client address; IPv6 addresses share a limit per /64. Each replica of the
    /// gateway counts separately.
    "limit-rps": LIMIT => |stated, number| stated.limits.per_second = number,
        Closes, "no limit", "10";
    /// Maximum requests per minute, like `limit-rps`. If both are set, both apply.
    "limit-rpm": LIMIT => |stated, number| stated.limits.per_minute = number,
        Closes, "no limit", "300";
    /// Maximum concurrent requests of one client, including WebSockets. Further requests get **503** (setting
    /// `limit-conn-status-code`).
    "limit-connections": LIMIT => |stated, number| stated.limits.connections = number,
        Closes, "no limit", "20";
    /// Burst size for `limit-rps` and `limit-rpm`, as a multiple of the limit.
    "limit-burst-multiplier": FACTOR => |stated, factor| stated.limits.burst_multiplier = factor,
        Ignored, "`5`", "1";
    /// Maximum rate of each response, in KiB per second.
    "limit-rate": LIMIT => |stated, rate| stated.route.downloads.rate = Some(rate),
        Ignored, "the setting `limit-rate`", "500";
    /// First part of a response that `limit-rate` does not limit, in KiB.
    "limit-rate-after": LIMIT => |stated, after| stated.route.downloads.after = Some(after),
        Ignored, "the setting `limit-rate-after`", "1024";
    /// Client addresses that are exempt from `limit-rps`, `limit-rpm` and `limit-connections`.
    "limit-whitelist": NETWORKS => |stated, networks| stated.limits.exempt = networks,
        Ignored, "none", NETWORKS_EXAMPLE;
    /// Same as `limit-whitelist`, but takes precedence.
    "limit-allowlist": NETWORKS => |stated, networks| stated.limits.exempt = networks,
        Ignored, "none", NETWORKS_EXAMPLE;
};
