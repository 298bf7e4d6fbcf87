//! Sends a request and waits for the head of its response.

use std::future::poll_fn;

use h2::RecvStream;
use http::Response;
use http::header::EXPECT;
use http::uri::Scheme;

use super::body::Http2ResponseBody;
use super::exchange::{Http2Exchange, PendingHead, explain};
use super::lease::Lease;
use super::request::request_for;
use super::upload::Http2Upload;
use crate::proxy::upstream::body::ResponseBody;
use crate::proxy::upstream::error::{FailureReason, Retry, SendFailure};
use crate::proxy::upstream::head::OutgoingHead;
use crate::proxy::upstream::timer::{CONTINUE_TIMEOUT, ExchangeTimer, Timeouts};
use crate::proxy::upstream::upload_body::UploadBody;

pub async fn send<B: UploadBody>(
    lease: Lease,
    head: OutgoingHead<'_>,
    scheme: Scheme,
    body: B,
    timeouts: Timeouts,
) -> Result<Response<ResponseBody<B>>, SendFailure<B>> {
    let Some(request) = request_for(head, scheme, &body) else {
        return Err(SendFailure { error: FailureReason::ClientHost.into(), unsent: Some(body) });
    };
    let expect = request.headers().contains_key(EXPECT);
    let (mut response, stream) = match lease.open(request, body.is_end_stream()) {
        Ok(opened) => opened,
        Err(error) => {
            return Err(SendFailure { error: explain(error).retry(Retry::Safe), unsent: Some(body) });
        }
    };
    let mut pending = PendingHead {
        response: &mut response,
        interim: 0,
        sink: head.interim,
        expectation: expect.then(|| lease.deadline(CONTINUE_TIMEOUT)),
    };
    let timer = ExchangeTimer::new(lease.deadline(timeouts.read), timeouts);
    let mut exchange = Http2Exchange { upload: Http2Upload::new(stream, body, expect), timer, lease };
    match poll_fn(|cx| exchange.poll_head(&mut pending, cx)).await {
        Ok(response) => Ok(respond(exchange, response)),
        Err(error) => Err(SendFailure { error, unsent: exchange.upload.into_unsent() }),
    }
}

fn respond<B: UploadBody>(
    exchange: Http2Exchange<B>,
    response: Response<RecvStream>,
) -> Response<ResponseBody<B>> {
    let (parts, receive) = response.into_parts();
    let body = if receive.is_end_stream() {
        ResponseBody::Empty
    } else {
        ResponseBody::Http2(Box::new(Http2ResponseBody::new(exchange, receive, &parts.headers)))
    };
    Response::from_parts(parts, body)
}
