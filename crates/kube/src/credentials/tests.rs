use std::sync::Mutex as Lock;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::{Api, connect};

/// An API server that accepts one token.
struct Server {
    url: String,
    token: Arc<Lock<String>>,
}

impl Server {
    async fn start(token: &str) -> Self {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let token = Arc::new(Lock::new(token.to_owned()));
        let accepted = token.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(answer(stream, accepted.clone()));
            }
        });
        Self { url, token }
    }

    fn accept(&self, token: &str) {
        *self.token.lock().unwrap() = token.to_owned();
    }

    fn kubeconfig(&self, user: &str) -> String {
        format!(
            "clusters: [{{ name: test, cluster: {{ server: '{}' }} }}]\nusers: [{{ name: test, user: {user} }}]\n\
             contexts: [{{ name: test, context: {{ cluster: test, user: test }} }}]\ncurrent-context: test\n",
            self.url
        )
    }
}

async fn answer(mut stream: TcpStream, accepted: Arc<Lock<String>>) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if stream.read_buf(&mut head).await.unwrap_or(0) == 0 {
            return;
        }
    }
    let expected = format!("authorization: Bearer {}\r\n", accepted.lock().unwrap());
    let status = if String::from_utf8_lossy(&head).contains(&expected) {
        "200 OK"
    } else {
        "401 Unauthorized"
    };
    let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 2\r\nconnection: close\r\n\r\n{{}}");
    let _ = stream.write_all(answer.as_bytes()).await;
}

/// The status code of a request, or 0 without a response.
async fn status(api: &Api) -> u16 {
    match api.get("/version").await {
        Ok(_) => 200,
        Err(ApiError::Refused { code, .. }) => code,
        Err(_) => 0,
    }
}

#[tokio::test]
async fn a_changed_token_in_the_kubeconfig_is_used_immediately() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("config");
    let server = Server::start("first").await;
    std::fs::write(&file, server.kubeconfig("{ token: first }")).unwrap();
    let api = connect(Some(&file)).await.unwrap();
    assert_eq!(status(&api).await, 200);

    server.accept("renewed");
    assert_eq!(status(&api).await, 401);
    std::fs::write(&file, server.kubeconfig("{ token: renewed }")).unwrap();
    assert_eq!(status(&api).await, 200);

    std::fs::write(&file, "users: [").unwrap();
    assert_eq!(
        status(&api).await,
        200,
        "the last usable credentials stay in use"
    );
    std::fs::write(&file, server.kubeconfig("{ token: third }")).unwrap();
    server.accept("third");
    assert_eq!(status(&api).await, 200, "a repaired file is read");
}

#[tokio::test]
async fn a_changed_token_file_is_read_again() {
    let folder = tempfile::tempdir().unwrap();
    let (file, token) = (folder.path().join("config"), folder.path().join("token"));
    let server = Server::start("first").await;
    std::fs::write(&token, "first").unwrap();
    std::fs::write(&file, server.kubeconfig("{ tokenFile: token }")).unwrap();
    let api = connect(Some(&file)).await.unwrap();
    assert_eq!(status(&api).await, 200);
    server.accept("renewed");
    std::fs::write(&token, "renewed\n").unwrap();
    assert_eq!(status(&api).await, 200);
}

#[tokio::test]
async fn a_running_gateway_does_not_switch_to_another_api_server() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("config");
    let (server, other) = (Server::start("secret").await, Server::start("other").await);
    std::fs::write(&file, server.kubeconfig("{ token: secret }")).unwrap();
    let api = connect(Some(&file)).await.unwrap();
    std::fs::write(&file, other.kubeconfig("{ token: other }")).unwrap();
    assert_eq!(status(&api).await, 200);
}

#[tokio::test]
async fn errors_do_not_quote_the_kubeconfig() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("config");
    std::fs::write(&file, "users:\n- user: { token: hunter2 ]\n").unwrap();
    let error = connect(Some(&file)).await.err().unwrap().to_string();
    assert_eq!(
        error,
        format!(
            "no credentials for the API server: {} is not valid YAML (line 2)",
            file.display()
        )
    );
}
