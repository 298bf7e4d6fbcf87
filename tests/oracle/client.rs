//! Sends the requests of a case.

use std::collections::HashMap;

use portcullis_testing::client::Client;
use portcullis_testing::http2::Http2;
use portcullis_testing::message::Response;

use crate::case::{CHUNKED, Case, Request};
use crate::certificates::CERTIFICATES;
use crate::servers::Ports;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Protocol {
    /// HTTP/1.1 without TLS.
    Http1,
    Http2,
    /// HTTP/2 with a header field for each cookie, as browsers send them (RFC 9113, section 8.2.3).
    Http2Crumbs,
}

/// A response, or a description of a malformed or missing one.
pub type Reply = Result<Response, String>;

pub fn send(case: &Case, protocol: Protocol, ports: Ports) -> Vec<Reply> {
    if protocol == Protocol::Http1 {
        return case
            .requests()
            .map(|request| http1(&request, ports))
            .collect();
    }
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
        .block_on(async {
            let mut connections = HashMap::new();
            let mut replies = Vec::new();
            for request in case.requests() {
                let name = request.server_name.as_ref().unwrap_or(&request.host);
                let key = (name.clone(), request.certificate.clone());
                let mut connection = match (connections.remove(&key), &request.certificate) {
                    (Some(connection), _) => connection,
                    (None, Some(owner)) => {
                        Http2::mutual(ports.https, name, CERTIFICATES.of_client(owner)).await
                    }
                    (None, None) => Http2::connect(ports.https, name).await,
                };
                let reply = connection
                    .ask(http2_head(&request, protocol), request.body, None)
                    .await;
                if reply.is_ok() {
                    connections.insert(key, connection);
                }
                replies.push(reply.map_err(|error| error.to_string()));
            }
            replies
        })
}

fn http1(request: &Request, ports: Ports) -> Reply {
    let Request {
        method,
        target,
        host,
        body,
        ..
    } = request;
    let fields: String = request
        .fields
        .iter()
        .map(|(name, value)| format!("{name}: {value}\r\n"))
        .collect();
    let body = match request.line.contains(CHUNKED) {
        true => format!("{:x}\r\n{body}\r\n0\r\n\r\n", body.len()),
        false => body.to_string(),
    };
    let mut client = Client::plain(ports.http);
    client.send(format!(
        "{method} {target} HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n{body}"
    ));
    Response::read(&mut client.wire, method).ok_or("no response".into())
}

fn http2_head(request: &Request, protocol: Protocol) -> http::Request<()> {
    let Request {
        method,
        target,
        host,
        ..
    } = request;
    let mut head = http::Request::builder()
        .method(method.as_str())
        .uri(format!("https://{host}{target}"));
    for (name, value) in &request.fields {
        head = match name.to_lowercase().as_str() {
            "connection" | "transfer-encoding" | "upgrade" => head,
            "cookie" if protocol == Protocol::Http2Crumbs => value
                .split("; ")
                .fold(head, |head, cookie| head.header(name, cookie)),
            _ => head.header(name, value),
        };
    }
    head.body(()).unwrap()
}
