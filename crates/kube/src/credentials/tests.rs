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

/// Returns the status code of a request, or 0 if there is no response.
async fn status(api: &Api) -> u16 {
    match api.get("/version").await {
        Ok(_) => 200,
        Err(ApiError::Refused { code, .. }) => code,
        Err(_) => 0,
    }
}

#[tokio::test]
async fn changed_kubeconfig_token_is_used_immediately() {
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
async fn running_gateway_never_switches_api_server() {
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

/// A client whose plugin returns the token `first`, and hangs while the file `hang` exists.
struct PluginClient {
    api: Api,
    folder: tempfile::TempDir,
}

impl PluginClient {
    async fn connect(server: &Server, lifetime: i64) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().display();
        let expiry = (clock::now() + lifetime).to_rfc3339().unwrap();
        let output =
            format!(r#"{{"status": {{"token": "first", "expirationTimestamp": "{expiry}"}}}}"#);
        let script = format!("while [ -e '{root}/hang' ]; do sleep 0.1; done; echo '{output}'");
        std::fs::write(folder.path().join("login"), script).unwrap();

        let user = format!("{{ exec: {{ command: sh, args: ['{root}/login', hunter2] }} }}");
        let file = folder.path().join("config");
        std::fs::write(&file, server.kubeconfig(&user)).unwrap();
        let api = connect(Some(&file)).await.unwrap();

        std::fs::write(folder.path().join("hang"), "").unwrap();
        Self { api, folder }
    }

    async fn assert_plugin_is_blamed_until_it_finishes(&self) {
        let (plain, typed) = tokio::join!(
            self.api.get("/version"),
            self.api.client().apiserver_version()
        );
        for error in [
            plain.unwrap_err().to_string(),
            typed.unwrap_err().to_string(),
        ] {
            assert!(error.contains("plugin sh has not finished"), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }

        std::fs::remove_file(self.folder.path().join("hang")).unwrap();
        assert_eq!(status(&self.api).await, 200);
    }
}

#[tokio::test]
async fn error_names_plugin_that_hangs_after_expiry() {
    let server = Server::start("first").await;
    let client = PluginClient::connect(&server, -1).await;
    client.assert_plugin_is_blamed_until_it_finishes().await;
}

#[tokio::test]
async fn error_names_plugin_that_hangs_on_reload() {
    let server = Server::start("first").await;
    let client = PluginClient::connect(&server, 3600).await;
    let file = client.folder.path().join("config");
    let changed = std::fs::read_to_string(&file).unwrap() + "# changed\n";
    std::fs::write(&file, changed).unwrap();
    client.assert_plugin_is_blamed_until_it_finishes().await;
}

#[tokio::test]
async fn valid_credentials_stay_in_use_while_the_plugin_hangs() {
    let server = Server::start("first").await;
    let client = PluginClient::connect(&server, 60).await;
    assert_eq!(status(&client.api).await, 200);
}

#[tokio::test]
async fn plugin_reruns_while_the_kubeconfig_is_invalid() {
    let server = Server::start("renewed").await;
    let client = PluginClient::connect(&server, -1).await;
    let file = |name| client.folder.path().join(name);

    std::fs::write(file("config"), "users: [").unwrap();
    std::fs::write(file("login"), r#"echo '{"status": {"token": "renewed"}}'"#).unwrap();
    assert_eq!(status(&client.api).await, 200);
}

#[tokio::test]
async fn error_names_plugin_that_hangs_after_a_rejection() {
    let server = Server::start("other").await;
    let client = PluginClient::connect(&server, 60).await;
    assert_eq!(status(&client.api).await, 401);

    server.accept("first");
    client.assert_plugin_is_blamed_until_it_finishes().await;
}
