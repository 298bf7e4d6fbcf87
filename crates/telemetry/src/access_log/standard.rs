//! The text and JSON formats that the `log-format` setting selects.

use std::io::Write;

use portcullis_base::names::object::ObjectName;
use serde_json::{Value, json};

use super::times::LogTime;
use super::{AccessLogEntry, RetriedAttempt, digits, escape};

/// Writes `TIME CLIENT "METHOD URL PROTOCOL" STATUS BYTES DURATION`, then the optional fields.
pub fn text(out: &mut Vec<u8>, time: &LogTime, entry: &AccessLogEntry<'_>) {
    time.timestamp(out);
    out.push(b' ');
    digits::address(out, entry.client);

    out.extend_from_slice(b" \"");
    out.extend_from_slice(entry.method.as_str().as_bytes());
    out.push(b' ');
    out.extend_from_slice(entry.protocol.scheme(entry.tls).as_bytes());
    out.extend_from_slice(b"://");
    // A valid host is ASCII, so it is escaped more strictly than the path: `escape_default` also
    // escapes printable Unicode and `'`. The first branch is a shortcut with the same result.
    if escape::is_plain(entry.host) && !entry.host.contains(&b'\'') {
        out.extend_from_slice(entry.host);
    } else {
        out.extend(
            String::from_utf8_lossy(entry.host)
                .escape_default()
                .map(|ascii| ascii as u8),
        );
    }
    escape::text(out, entry.path);
    out.push(b' ');
    out.extend_from_slice(entry.protocol.name().as_bytes());
    out.extend_from_slice(b"\" ");

    out.extend_from_slice(&digits::three(entry.status.as_u16().into()));
    out.push(b' ');
    digits::number(out, entry.bytes);
    out.push(b' ');
    digits::milliseconds(out, entry.duration);
    out.extend_from_slice(b"ms");

    let mut line = OptionalFields {
        out,
        escape: escape::text,
        end: b"",
    };
    line.write_grpc_status(b" grpc_status=", entry);
    line.write_object(b" ingress=", entry.ingress);
    line.write_endpoint(b" upstream=", entry);
    if !entry.retried.is_empty() {
        retried_text(line.out, entry.retried);
    }
    line.write_value(b" reason=", entry.reason.as_bytes());
    line.write_value(b" source=", entry.source_principal.as_bytes());
    line.write_value(b" destination=", entry.destination_principal.as_bytes());
    line.write_object(b" policy=", entry.policy);
    line.write_value(b" id=", entry.request_id);
    let mut quoted = OptionalFields { end: b"\"", ..line };
    quoted.write_value(b" \"", entry.user_agent);
    out.push(b'\n');
}

/// Writes one JSON object. Each constant ends the previous value and starts the next one.
pub fn json(out: &mut Vec<u8>, time: &LogTime, entry: &AccessLogEntry<'_>) {
    out.extend_from_slice(br#"{"timestamp":""#);
    time.timestamp(out);
    out.extend_from_slice(br#"","level":"INFO","client":""#);
    digits::address(out, entry.client);

    out.extend_from_slice(br#"","method":""#);
    out.extend_from_slice(entry.method.as_str().as_bytes());
    out.extend_from_slice(br#"","host":""#);
    escape::json(out, entry.host);
    out.extend_from_slice(br#"","path":""#);
    escape::json(out, entry.path);
    out.extend_from_slice(br#"","protocol":""#);
    out.extend_from_slice(entry.protocol.name().as_bytes());
    out.extend_from_slice(if entry.tls {
        br#"","tls":true,"status":"#
    } else {
        br#"","tls":false,"status":"#
    });

    out.extend_from_slice(&digits::three(entry.status.as_u16().into()));
    out.extend_from_slice(br#","bytes":"#);
    digits::number(out, entry.bytes);
    out.extend_from_slice(br#","duration":"#);
    // Writing a number into a vector cannot fail.
    _ = serde_json::to_writer(&mut *out, &entry.duration.as_secs_f64());

    let mut line = OptionalFields {
        out,
        escape: escape::json,
        end: b"\"",
    };
    line.write_grpc_status(br#","grpc_status":"#, entry);
    line.write_object(br#","ingress":""#, entry.ingress);
    line.write_endpoint(br#","upstream":""#, entry);
    if !entry.retried.is_empty() {
        retried_json(line.out, entry.retried);
    }
    line.out.extend_from_slice(br#","request_id":""#);
    escape::json(line.out, entry.request_id);
    line.out.push(b'"');
    line.write_value(br#","reason":""#, entry.reason.as_bytes());
    line.write_value(
        br#","source_principal":""#,
        entry.source_principal.as_bytes(),
    );
    line.write_value(
        br#","destination_principal":""#,
        entry.destination_principal.as_bytes(),
    );
    line.write_object(br#","policy":""#, entry.policy);

    out.extend_from_slice(br#","user_agent":""#);
    escape::json(out, entry.user_agent);
    out.extend_from_slice(b"\"}\n");
}

/// Writes `retried=ADDRESS(STATUS),ADDRESS(REASON)`.
#[cold]
fn retried_text(out: &mut Vec<u8>, attempts: &[RetriedAttempt]) {
    let mut start = " retried=";
    for attempt in attempts {
        out.extend_from_slice(start.as_bytes());
        if let Some(address) = attempt.address {
            digits::socket(out, address);
        }
        let result = match attempt.reason {
            "" => attempt.status.as_str(),
            reason => reason,
        };
        _ = write!(out, "({result})");
        start = ",";
    }
}

#[cold]
fn retried_json(out: &mut Vec<u8>, attempts: &[RetriedAttempt]) {
    let objects = attempts.iter().map(|attempt| {
        json!({
            "upstream": attempt.address,
            "status": attempt.status.as_u16(),
            "reason": attempt.reason,
            "duration": attempt.duration.as_secs_f64(),
        })
    });
    _ = write!(out, r#","retried":{}"#, Value::from_iter(objects));
}

/// Writes fields that are omitted if they are empty. Inlined, so that each constant is copied
/// without a call.
struct OptionalFields<'a, E> {
    out: &'a mut Vec<u8>,
    escape: E,
    end: &'static [u8],
}

impl<E: Fn(&mut Vec<u8>, &[u8])> OptionalFields<'_, E> {
    #[inline(always)]
    fn write_value(&mut self, start: &[u8], value: &[u8]) {
        if !value.is_empty() {
            self.out.extend_from_slice(start);
            (self.escape)(self.out, value);
            self.out.extend_from_slice(self.end);
        }
    }

    #[inline(always)]
    fn write_object(&mut self, start: &[u8], object: Option<&ObjectName>) {
        let Some(object) = object else { return };
        let namespace = &object.namespace;
        let name = &object.name;
        if namespace.is_empty() {
            self.write_value(start, name.as_bytes());
            return;
        }

        self.out.extend_from_slice(start);
        (self.escape)(self.out, namespace.as_bytes());
        self.out.push(b'/');
        (self.escape)(self.out, name.as_bytes());
        self.out.extend_from_slice(self.end);
    }

    #[inline(always)]
    fn write_grpc_status(&mut self, start: &[u8], entry: &AccessLogEntry<'_>) {
        if let Some(status) = entry.grpc_status {
            self.out.extend_from_slice(start);
            digits::number(self.out, status.code().into());
        }
    }

    #[inline(always)]
    fn write_endpoint(&mut self, start: &[u8], entry: &AccessLogEntry<'_>) {
        if let Some(endpoint) = entry.upstream {
            self.out.extend_from_slice(start);
            endpoint.write(self.out, &self.escape);
            self.out.extend_from_slice(self.end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access_log::LoggedEndpoint;
    use crate::access_log::tests::{entry, time};

    fn lines(entry: &AccessLogEntry<'_>) -> [String; 2] {
        [text, json].map(|write| {
            let mut out = Vec::new();
            write(&mut out, &time(), entry);
            String::from_utf8(out).unwrap()
        })
    }

    #[test]
    fn a_line_with_all_fields() {
        let policy = ObjectName::new("", "deny");
        let [text, json] = lines(&AccessLogEntry {
            upstream: "[fd00::7]:80".parse().ok().map(LoggedEndpoint::Address),
            source_principal: "td/a",
            destination_principal: "td/b",
            policy: Some(&policy),
            ..entry()
        });
        let expected = concat!(
            r#"2026-12-22T05:08:38.012345Z 192.0.2.1 "GET https://example.com/a\r\n127.0.0.1 \"GET /forged\u{1b}[2J "#,
            r#"HTTP/2.0" 404 12 1.500ms ingress=shop/web upstream=[fd00::7]:80 reason=no_route source=td/a "#,
            r#"destination=td/b policy=deny id=0a "curl \"x\"""#,
            "\n"
        );
        assert_eq!(text, expected);
        let expected = concat!(
            r#"{"timestamp":"2026-12-22T05:08:38.012345Z","level":"INFO","client":"192.0.2.1","method":"GET","#,
            r#""host":"example.com","path":"/a\r\n127.0.0.1 \"GET /forged\u001b[2J","protocol":"HTTP/2.0","#,
            r#""tls":true,"status":404,"bytes":12,"duration":0.0015,"ingress":"shop/web","upstream":"[fd00::7]:80","#,
            r#""request_id":"0a","reason":"no_route","source_principal":"td/a","destination_principal":"td/b","#,
            r#""policy":"deny","user_agent":"curl \"x\""}"#,
            "\n"
        );
        assert_eq!(json, expected);
    }

    #[test]
    fn empty_fields_are_omitted() {
        let (path, request_id, user_agent) = (b"/", b"", b"");
        let [text, json] = lines(&AccessLogEntry {
            path,
            ingress: None,
            reason: "",
            request_id,
            user_agent,
            ..entry()
        });
        assert!(
            text.ends_with(" \"GET https://example.com/ HTTP/2.0\" 404 12 1.500ms\n"),
            "{text}"
        );
        assert!(
            json.ends_with("\"duration\":0.0015,\"request_id\":\"\",\"user_agent\":\"\"}\n"),
            "{json}"
        );
    }

    #[test]
    fn each_field_is_escaped() {
        let text = "\n\u{7f}\u{9b}\u{202e}\"";
        let (bytes, name) = (text.as_bytes(), ObjectName::new(text, text));
        let [text, json] = lines(&AccessLogEntry {
            host: bytes,
            path: bytes,
            ingress: Some(&name),
            upstream: Some(LoggedEndpoint::Named(&text)),
            request_id: bytes,
            source_principal: text,
            destination_principal: text,
            policy: Some(&name),
            user_agent: bytes,
            ..entry()
        });
        serde_json::from_str::<serde_json::Value>(&json).unwrap();
        for line in [text, json] {
            assert!(
                line.trim_end().chars().all(|it| matches!(it, ' '..='~')),
                "{line:?}"
            );
        }
    }
}
