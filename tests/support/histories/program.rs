//! Runs histories against the program, with `openssl s_client` as the client.

use std::net::SocketAddr;
use std::process::{Command, Stdio};

use portcullis_base::pem;
use portcullis_testing::eventually;

use super::certificates::{HOSTS, Key, Pool, Served};
use super::edits::{History, Step};
use super::objects::{FORMS, Form};
use super::property::{CLIENTS, Run};

pub trait Installation {
    /// Returns the HTTPS address, once the gateway has followed the step.
    fn follow(&mut self, step: &Step) -> SocketAddr;
}

/// Checks the property for `history`. `install` is called once for each form.
pub fn assert_holds<I: Installation>(pool: &Pool, history: &History, install: impl Fn(Form) -> I) {
    let mut runs = Vec::new();
    for form in FORMS {
        let mut installation = install(form);
        let seen = Vec::new();
        let mut run = Run {
            pool,
            history,
            form,
            seen,
        };

        for (number, step) in history.steps.iter().enumerate() {
            let address = installation.follow(step);
            // The gateway counts a change before it serves the result.
            eventually("the property", || {
                let seen = HOSTS.map(|host| CLIENTS.map(|key| handshake(pool, address, host, key)));
                run.seen.truncate(number);
                run.seen.push(seen);
                run.check(runs.first())
                    .map_err(|it| format!("{}\n{}", it.kind, it.case))
            });
        }
        runs.push(run);
    }
}

fn handshake(
    pool: &Pool,
    address: SocketAddr,
    host: &'static str,
    key: Option<Key>,
) -> Option<Served> {
    let schemes = match key {
        Some(Key::Ecdsa) => "ECDSA+SHA256:ECDSA+SHA384",
        Some(Key::Rsa) => "RSA-PSS+SHA256",
        None => "ECDSA+SHA256:ECDSA+SHA384:RSA-PSS+SHA256",
    };
    let arguments = format!(
        "s_client -connect {address} -servername {host} -sigalgs {schemes} -showcerts \
         -no-CAfile -no-CApath -no-CAstore"
    );
    let mut openssl = Command::new("openssl");
    openssl.args(arguments.split(' ')).stdin(Stdio::null());
    let output = openssl.output().unwrap();

    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("CONNECTED"), "{output:?}");
    let chain = pem::certificates(text.as_bytes()).ok()?;
    pool.judge(&chain, host, 0)
        .filter(|_| text.contains("\nNew, TLSv1"))
}
