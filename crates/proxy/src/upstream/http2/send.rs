//! Sends a request and waits for the head of its response.

use std::future::poll_fn;

use h2::RecvStream;
use http::header::EXPECT;
use http::uri::Scheme;
use portcullis_base::message::Response;

use super::body::Http2ResponseBody;
use super::exchange::{Http2Exchange, PendingHead, explain};
use super::request::request_for;
use super::upload::Http2Upload;
use crate::exchange::upload_body::UploadBody;
use crate::upstream::body::ResponseBody;
use crate::upstream::error::{FailureReason, Retry, UpstreamError};
use crate::upstream::head::OutgoingHead;
use crate::upstream::multiplexed::lease::Lease;
use crate::upstream::replay::AttemptBody;
use crate::upstream::timer::{ExchangeTimer, Patience};

pub async fn send<B: UploadBody>(
    mut lease: Lease,
    head: OutgoingHead<'_>,
    scheme: Scheme,
    body: AttemptBody<B>,
    patience: &Patience<'_>,
) -> Result<Response<ResponseBody<B>>, UpstreamError> {
    let request = request_for(head, scheme, &body).ok_or(FailureReason::ClientHost)?;
    let (expect, is_reused) = (request.headers().contains_key(EXPECT), lease.is_reused());
    let (mut response, stream) =
        lease.open(request).map_err(|error| explain(error).retry(Retry::Safe).on_connection(is_reused))?;
    let deadlines = lease.connection.deadlines();
    let mut pending = PendingHead {
        response: &mut response,
        interim: 0,
        has_started: false,
        sink: head.interim,
        expectation: expect.then(|| patience.expectation(deadlines)).flatten(),
        patience,
    };
    let timer = ExchangeTimer::new(deadlines, patience.timeouts);
    let upload = Http2Upload::new(stream, body, pending.expectation.is_some());
    let mut exchange = Http2Exchange { upload, timer, lease };
    match poll_fn(|cx| exchange.poll_head(&mut pending, cx)).await {
        Ok(response) => Ok(respond(exchange, response)),
        Err(error) => Err(error.on_connection(is_reused)),
    }
}

fn respond<B: UploadBody>(
    exchange: Http2Exchange<B>,
    response: http::Response<RecvStream>,
) -> Response<ResponseBody<B>> {
    let (parts, receive) = response.into_parts();
    let body = if receive.is_end_stream() {
        ResponseBody::Empty
    } else {
        ResponseBody::Http2(Box::new(Http2ResponseBody::new(exchange, receive, &parts.headers)))
    };
    http::Response::from_parts(parts, body).into()
}
