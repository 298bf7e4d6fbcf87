//! Connects to the address of a backend.

use std::io::ErrorKind;
use std::net::SocketAddr;

use portcullis_net::connect::connect;
use tokio::net::TcpStream;

use super::error::{FailureReason, UpstreamError};

pub async fn connect_address(
    address: SocketAddr,
) -> Result<(TcpStream, SocketAddr), UpstreamError> {
    match connect(address).await {
        Ok(tcp) => Ok((tcp, address)),
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
            Err(UpstreamError::new(FailureReason::ConnectRefused).caused_by(error))
        }
        Err(error) => Err(UpstreamError::new(FailureReason::ConnectFailed).caused_by(error)),
    }
}
