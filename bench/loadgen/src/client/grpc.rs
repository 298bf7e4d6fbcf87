//! gRPC client. An operation is a message and its echo.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use h2::{RecvStream, SendStream};
use http::{Method, Request};

use super::Client;
use super::http2::{Http2, expect_end, expect_success};
use crate::payload::{Expected, GRPC_MESSAGE};

pub struct Grpc {
    connection: Http2,
    messages_per_call: usize,
    sent: usize,
    call: Option<(SendStream<Bytes>, RecvStream)>,
}

impl Grpc {
    pub fn new(connection: Http2, messages_per_call: usize) -> Self {
        Self {
            connection,
            messages_per_call,
            sent: 0,
            call: None,
        }
    }
}

impl Client for Grpc {
    async fn exchange(&mut self) -> Result<()> {
        self.sent += 1;
        let last = self.sent.is_multiple_of(self.messages_per_call);
        let message = Bytes::from_static(&GRPC_MESSAGE);
        let (sender, mut body) = if let Some((mut sender, body)) = self.call.take() {
            sender.send_data(message, last)?;
            (sender, body)
        } else {
            let request = Request::builder()
                .method(Method::POST)
                .header("content-type", "application/grpc")
                .header("te", "trailers");
            let (response, mut sender) = self.connection.send(request, false).await?;
            sender.send_data(message, last)?;
            (sender, expect_success(response).await?)
        };
        Expected(&GRPC_MESSAGE).read_http2(&mut body).await?;
        if last {
            expect_end(&mut body).await?;
            let trailers = body.trailers().await?.context("no trailers")?;
            ensure!(
                trailers
                    .get("grpc-status")
                    .is_some_and(|status| status == "0"),
                "grpc-status not 0"
            );
        } else {
            self.call = Some((sender, body));
        }
        Ok(())
    }
}
