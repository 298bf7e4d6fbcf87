//! Streams of different speeds and priorities on one connection.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use portcullis_testing::eventually_async;
use quinn::TransportConfig;

use super::client::*;
use super::{HOST, start};
use crate::fixtures::gateway::Gateway;
use crate::protocols::slow_clients::sized;

/// Connects with a small connection window, which makes the streams wait for each other.
async fn connect(gateway: &Gateway) -> Http3 {
    let mut transport = TransportConfig::default();
    transport.receive_window(32_768u32.into());
    let config = config(None).transport_config(Arc::new(transport)).clone();
    Http3::handshake(gateway.https, HOST, config).await.unwrap()
}

/// Reads 200 KB per second, and adds the bytes to `count`.
async fn download(client: &Http3, length: usize, fields: &[(&str, &str)], count: &Cell<usize>) {
    let (request, mut response) = client
        .begin(&head("GET", HOST, &format!("/{length}"), fields))
        .await;
    drop(request);
    let mut buffer = [0; 8192];
    while let Some(read) = response.read(&mut buffer).await.unwrap() {
        count.set(count.get() + read);
        tokio::time::sleep(Duration::from_micros(5 * read as u64)).await;
    }
    assert!(count.get() > length);
}

#[tokio::test]
async fn an_urgent_response_overtakes_a_download() {
    let backend = sized();
    let gateway = start(&backend, &[]);
    // The second request has stream ID 4.
    for (field, update) in [("u=0", vec![]), ("u=7", frame(PRIORITY_UPDATE, b"\x04u=0"))] {
        let mut client = connect(&gateway).await;
        client.open_uni(&control(&update)).await;
        let (other, urgent, fields) = (Cell::new(0), Cell::new(0), [("priority", field)]);
        tokio::select! {
            biased;
            () = download(&client, 50_000_000, &[], &other) => unreachable!("it takes minutes"),
            // Until the first bytes, the download has no competitor.
            () = download(&client, 600_000, &fields, &urgent) => {}
            () = async {
                eventually_async("the first urgent bytes", async || { let has_started = urgent.get() > 0; if !has_started { other.set(0); } has_started }).await;
                std::future::pending().await
            } => {}
        }
        assert!(
            other.get() < 256 * 1024,
            "{} bytes of the download",
            other.get()
        );
    }
}

#[tokio::test]
async fn responses_that_wait_for_their_turn_do_not_time_out() {
    let backend = sized();
    let gateway = start(&backend, &["client-body-timeout: 3s"]);
    let mut client = connect(&gateway).await;
    client.open_uni(&control(&[])).await;
    join_all(
        (0..20)
            .map(async |_| download(&client, 80_000, &[("priority", "u=3")], &Cell::new(0)).await),
    )
    .await;
}
