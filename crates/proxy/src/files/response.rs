//! Builds the response for a file: its media type and validators, and the result of the request's
//! conditions and ranges (RFC 9110, sections 13 and 14).

use core::fmt::NumBuffer;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use headers::{
    ETag, Header, IfMatch, IfModifiedSince, IfNoneMatch, IfRange, IfUnmodifiedSince, LastModified,
};
use http::header::{
    ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, IF_RANGE,
    LAST_MODIFIED, RANGE, VARY,
};
use http::{HeaderName, HeaderValue, StatusCode};
use http_range::{HttpRange, HttpRangeParseError};
use portcullis_base::fields::{FieldValue, Fields};

use super::body::Part;

/// A request with more ranges gets the whole file.
const MAX_RANGES: usize = 32;

/// A response whose body consists of `parts`.
pub struct FileResponse {
    pub status: StatusCode,
    pub fields: Fields,
    pub parts: Vec<Part>,
}

impl FileResponse {
    /// `name` determines the media type. `coding` is that of a twin.
    pub fn new(
        request: &Fields,
        name: &Path,
        coding: Option<&'static str>,
        file: &Metadata,
    ) -> Self {
        let length = file.len();
        let validators = Validators::of(file, coding);
        let mut response = Self {
            status: StatusCode::OK,
            fields: Fields::with_capacity(8, 256),
            parts: Vec::new(),
        };
        response.set(&ETAG, &validators.tag);
        if let Some(modified) = validators.modified {
            response.set(&LAST_MODIFIED, &httpdate::fmt_http_date(modified));
        }
        response.set(&VARY, "Accept-Encoding");

        if let Some(status) = validators.failed_precondition(request) {
            response.status = status;
            return response;
        }

        let media_type = media_type(name);
        match validators.ranges(request, length).as_deref() {
            None => {
                response.set(&ACCEPT_RANGES, "bytes");
                response.set(&CONTENT_TYPE, &media_type);
                response.parts.push(Part::File(0..length));
            }
            Some([]) => {
                response.status = StatusCode::RANGE_NOT_SATISFIABLE;
                response.set(&CONTENT_RANGE, &format!("bytes */{length}"));
                return response;
            }
            Some([range]) => {
                response.status = StatusCode::PARTIAL_CONTENT;
                response.set(&CONTENT_TYPE, &media_type);
                response.set(&CONTENT_RANGE, &content_range(range, length));
                response.parts.push(part(range));
            }
            Some(ranges) => response.set_multipart(ranges, &media_type, length),
        }

        if let Some(coding) = coding {
            response.set(&CONTENT_ENCODING, coding);
        }
        let length: u64 = response.parts.iter().map(Part::length).sum();
        response.set(&CONTENT_LENGTH, length.format_into(&mut NumBuffer::new()));
        response
    }

    /// Returns the whole file as an error page, to which no condition or range applies.
    pub fn not_found(name: &Path, file: &Metadata) -> Self {
        let mut response = Self {
            status: StatusCode::NOT_FOUND,
            fields: Fields::with_capacity(4, 64),
            parts: vec![Part::File(0..file.len())],
        };
        response.set(&CONTENT_TYPE, &media_type(name));
        response.set(
            &CONTENT_LENGTH,
            file.len().format_into(&mut NumBuffer::new()),
        );
        response
    }

    fn set_multipart(&mut self, ranges: &[HttpRange], media_type: &str, length: u64) {
        let boundary = format!("{:032x}", fastrand::u128(..));
        self.status = StatusCode::PARTIAL_CONTENT;
        self.set(
            &CONTENT_TYPE,
            &format!("multipart/byteranges; boundary={boundary}"),
        );
        for range in ranges {
            let head = format!(
                "\r\n--{boundary}\r\nContent-Type: {media_type}\r\nContent-Range: {}\r\n\r\n",
                content_range(range, length)
            );
            self.parts.extend([Part::Text(head.into()), part(range)]);
        }
        self.parts
            .push(Part::Text(format!("\r\n--{boundary}--\r\n").into()));
    }

    fn set(&mut self, name: &HeaderName, value: &str) {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.fields.append(name, value);
        }
    }
}

struct Validators {
    tag: String,
    /// `None` if the time says nothing, as in the Nix store and in reproducible images.
    modified: Option<SystemTime>,
}

impl Validators {
    fn of(file: &Metadata, coding: Option<&str>) -> Self {
        // An HTTP date ends with the year 9999.
        let has_time = (2..253_402_300_800).contains(&file.mtime());
        let (seconds, nanoseconds) = match has_time {
            true => (file.mtime(), file.mtime_nsec()),
            false => (file.ctime(), file.ctime_nsec()),
        };
        let coding = coding.unwrap_or_default();
        Self {
            tag: format!("\"{seconds:x}.{nanoseconds:x}-{:x}{coding}\"", file.len()),
            modified: file.modified().ok().filter(|_| has_time),
        }
    }

    fn tag(&self) -> Option<ETag> {
        self.tag.parse().ok()
    }

    /// Evaluates the conditions in the order of RFC 9110, section 13.2.2.
    fn failed_precondition(&self, request: &Fields) -> Option<StatusCode> {
        let is_expected = match (
            typed::<IfMatch>(request),
            typed::<IfUnmodifiedSince>(request),
        ) {
            (Some(tags), _) => tags.precondition_passes(&self.tag()?),
            (None, Some(since)) => self.modified.is_none_or(|at| since.precondition_passes(at)),
            (None, None) => true,
        };
        if !is_expected {
            return Some(StatusCode::PRECONDITION_FAILED);
        }

        let is_new = match (
            typed::<IfNoneMatch>(request),
            typed::<IfModifiedSince>(request),
        ) {
            (Some(tags), _) => tags.precondition_passes(&self.tag()?),
            // As in nginx, the dates must be equal, because a rollback brings back an older file.
            (None, Some(since)) => self.modified.map(IfModifiedSince::from) != Some(since),
            (None, None) => true,
        };
        (!is_new).then_some(StatusCode::NOT_MODIFIED)
    }

    /// Returns the ranges to send, of which there may be none, or `None` for the whole file.
    fn ranges(&self, request: &Fields, length: u64) -> Option<Vec<HttpRange>> {
        let wanted = request.get(RANGE)?;
        if request.contains(IF_RANGE) {
            let condition = typed::<IfRange>(request)?;
            let has_same_date = self.modified.map(IfRange::date).as_ref() == Some(&condition);
            if !has_same_date && condition.is_modified(self.tag().as_ref(), None::<&LastModified>) {
                return None;
            }
        }

        match HttpRange::parse_bytes(wanted.as_bytes(), length) {
            // Ranges that overlap could make the response many times larger than the file.
            Ok(ranges) => {
                let total = ranges
                    .iter()
                    .fold(0_u64, |sum, it| sum.saturating_add(it.length));
                let is_useful =
                    (1..=MAX_RANGES).contains(&ranges.len()) && (1..=length).contains(&total);
                is_useful.then_some(ranges)
            }
            Err(HttpRangeParseError::NoOverlap) if length > 0 => Some(Vec::new()),
            Err(_) => None,
        }
    }
}

fn typed<H: Header>(request: &Fields) -> Option<H> {
    request.get(H::name())?;
    let lines: Vec<_> = request.get_all(H::name()).map(FieldValue::owned).collect();
    H::decode(&mut lines.iter()).ok()
}

fn media_type(name: &Path) -> String {
    match mime_guess::from_path(name).first_raw() {
        Some(text) if text.starts_with("text/") => format!("{text}; charset=utf-8"),
        Some(other) => other.into(),
        None => "application/octet-stream".into(),
    }
}

fn part(range: &HttpRange) -> Part {
    Part::File(range.start..range.start + range.length)
}

fn content_range(range: &HttpRange, length: u64) -> String {
    let last = (range.start + range.length).saturating_sub(1);
    format!("bytes {}-{last}/{length}", range.start)
}
