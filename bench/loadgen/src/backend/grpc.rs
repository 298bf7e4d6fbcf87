//! gRPC backend over unencrypted HTTP/2, which echoes each message.

use anyhow::Result;
use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, HeaderValue, Response};
use tokio::net::TcpStream;

pub async fn serve(stream: TcpStream) -> Result<()> {
    let mut connection = h2::server::Builder::new()
        .initial_window_size(1 << 20)
        .initial_connection_window_size(1 << 24)
        .handshake(stream)
        .await?;
    while let Some((request, respond)) = connection.accept().await.transpose()? {
        tokio::spawn(echo(request.into_body(), respond));
    }
    Ok(())
}

async fn echo(mut body: RecvStream, mut respond: SendResponse<Bytes>) -> Result<()> {
    let response = Response::builder()
        .header("content-type", "application/grpc")
        .body(())?;
    let mut sender = respond.send_response(response, false)?;
    while let Some(chunk) = body.data().await.transpose()? {
        if !chunk.is_empty() {
            body.flow_control().release_capacity(chunk.len())?;
            sender.send_data(chunk, false)?;
        }
    }
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    Ok(sender.send_trailers(trailers)?)
}
