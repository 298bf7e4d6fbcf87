//! The request that Chrome sends when the user follows a link, and a typical response.
//! `bench/instructions` uses the same ones.

use std::sync::LazyLock;

pub const TARGET: &str = "/account/orders/2041?tab=details";

/// The request headers. With `Host` and `Cookie`, there are 14.
pub const FIELDS: [(&str, &str); 12] = [
    (
        "sec-ch-ua",
        r#""Chromium";v="142", "Google Chrome";v="142", "Not_A Brand";v="99""#,
    ),
    ("sec-ch-ua-mobile", "?0"),
    ("sec-ch-ua-platform", r#""Windows""#),
    (
        "User-Agent",
        "Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/142.0.0.0 \
         Safari/537.36",
    ),
    (
        "Accept",
        "text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,image/apng,*/*;q=0.8,\
         application/signed-exchange;v=b3;q=0.7",
    ),
    ("Sec-Fetch-Site", "same-origin"),
    ("Sec-Fetch-Mode", "navigate"),
    ("Sec-Fetch-User", "?1"),
    ("Sec-Fetch-Dest", "document"),
    ("Referer", "https://app.example.com/account/orders"),
    ("Accept-Encoding", "gzip, deflate, br, zstd"),
    ("Accept-Language", "en-US,en;q=0.9,de;q=0.8"),
];

/// The headers that differ when a script posts to its own origin.
pub const FETCH_FIELDS: [(&str, &str); 4] = [
    ("Accept", "*/*"),
    ("Origin", "https://app.example.com"),
    ("Sec-Fetch-Mode", "cors"),
    ("Sec-Fetch-Dest", "empty"),
];

/// The cookies, 550 bytes in total.
pub static COOKIES: LazyLock<String> = LazyLock::new(|| {
    format!(
        "_ga=GA1.1.1843027561.1764930112; _ga_7QK2M9XW4B=GS2.1.s1766912400$o14$g1$t1766912977$j41$l0$h0; \
         _fbp=fb.1.1764930113482.730915648201937465; consent=necessary%2Cpreferences%2Cstatistics; locale=en-US; \
         cart=7c9e6679-7425-40de-944b-e07fc1f90ae7; csrftoken=Zk3vQ8mT1xLr6BhN0aYw5JcE9uDs2GpK; session={:.255}",
        "q7Hn2VxK9bTz4LmW0cRy6PdJ".repeat(11)
    )
});

pub const RESPONSE_FIELDS: &str = "Date: Mon, 28 Dec 2026 09:00:00 GMT\r\nContent-Type: text/html; charset=utf-8\r\n\
    Cache-Control: private, max-age=0, must-revalidate\r\nETag: \"5f3a9c1e7b2d4086\"\r\n\
    Vary: Accept-Encoding, Cookie\r\nX-Content-Type-Options: nosniff\r\n";
