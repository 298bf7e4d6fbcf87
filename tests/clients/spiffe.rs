//! The SPIFFE bundle endpoint of the workload CA, with go-spiffe as its client.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use portcullis_testing::ports;

use super::programs;

struct Service(Child);

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr))
    }
}

#[test]
#[ignore = "requires Go: cargo xtask test clients"]
fn go_spiffe_federates_through_a_key_replacement() {
    let (client, folder) = (programs::go().join("spiffe"), tempfile::tempdir().unwrap());
    let command = |program: &str, arguments: &str| {
        let mut command = Command::new(program);
        command.args(arguments.split(' ')).current_dir(&folder);
        command
    };
    let ca =
        |arguments: &str| command(env!("CARGO_BIN_EXE_portcullis"), &format!("ca {arguments}"));
    // The library compares each JWK with the key of its certificate.
    let keys = [
        "rsa:2048",
        "ed25519",
        "ec -pkeyopt ec_paramgen_curve:P-384",
        "ec -pkeyopt ec_paramgen_curve:P-521",
    ];
    let root = |key| {
        let arguments = format!("req -x509 -nodes -subj /CN=extra -keyout /dev/null -newkey {key}");
        run(&mut command("openssl", &arguments)).unwrap()
    };
    fs::write(folder.path().join("extra.pem"), keys.map(root).concat()).unwrap();

    let [port] = ports::free();
    let serve = format!(
        "serve --grpc-port=0 --bind-address=127.0.0.1 --bundle-port={port} --root-cert=extra.pem"
    );
    let mut service = Service(ca(&serve).stdout(Stdio::piped()).spawn().unwrap());
    let mut line = String::new();
    BufReader::new(service.0.stdout.take().unwrap())
        .read_line(&mut line)
        .unwrap();
    assert!(line.starts_with("serving the SPIFFE bundle"), "{line}");

    let id = "spiffe://cluster.local/ns/shop/sa/web";
    for own_roots in [1, 2, 2, 1] {
        run(&mut ca(&format!("issue --spiffe {id} --out web"))).unwrap();
        let arguments = format!("https://127.0.0.1:{port}/ web/root-cert.pem web/cert-chain.pem");
        let fetch = || run(&mut command(client.to_str().unwrap(), &arguments));
        let expected = Ok(format!("{id} {}\n", own_roots + keys.len()));
        let deadline = Instant::now() + Duration::from_secs(60);
        while let fetched = fetch()
            && fetched != expected
        {
            assert!(
                Instant::now() < deadline,
                "{fetched:?}, expected {expected:?}"
            );
            std::thread::sleep(Duration::from_millis(50));
        }
        run(&mut ca("rotate-key --force")).unwrap();
    }
}
