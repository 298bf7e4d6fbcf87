//! gRPC-Web client in the binary format. An operation is a unary call.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http::{Method, Request};

use super::Client;
use super::http2::{Http2, expect_success};
use crate::payload::GRPC_MESSAGE;

#[derive(Clone)]
pub struct GrpcWeb(pub Http2);

impl Client for GrpcWeb {
    async fn exchange(&mut self) -> Result<()> {
        let request = Request::builder()
            .method(Method::POST)
            .header("content-type", "application/grpc-web+proto")
            .header("content-length", GRPC_MESSAGE.len())
            .header("x-grpc-web", "1");
        let (response, mut sender) = self.0.send(request, false).await?;
        sender.send_data(Bytes::from_static(&GRPC_MESSAGE), true)?;

        let mut body = expect_success(response).await?;
        let mut received = Vec::new();
        while let Some(chunk) = body.data().await.transpose()? {
            body.flow_control().release_capacity(chunk.len())?;
            received.extend_from_slice(&chunk);
        }
        let rest = received.strip_prefix(GRPC_MESSAGE.as_slice());
        expect_trailer_frame(rest.context("wrong body")?)
    }
}

fn expect_trailer_frame(frame: &[u8]) -> Result<()> {
    let (length, trailers) = frame
        .strip_prefix(&[0x80])
        .and_then(<[u8]>::split_first_chunk)
        .context("no trailers")?;
    ensure!(
        u32::from_be_bytes(*length) as usize == trailers.len(),
        "wrong length of trailers"
    );
    let status = str::from_utf8(trailers)?
        .lines()
        .find_map(|line| line.strip_prefix("grpc-status:"));
    ensure!(status.map(str::trim) == Some("0"), "grpc-status not 0");
    Ok(())
}
