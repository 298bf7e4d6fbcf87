//! Output of the demo: example commands and rotation statistics.
//!
//! On a terminal, the last line is updated in place; otherwise each rotation prints a line.

use std::io::{IsTerminal, Write, stdout};
use std::time::Duration;

use super::Rotations;
use super::accidents::Accident;
use super::files::{BOTH, DemoFiles, FILES, OCSP, ROTATED, WILD};
use super::gateway::Gateway;
use super::load::LoadStats;
use crate::container;
use crate::quoting::shell;

/// The name of the root certificate after the user has copied it out of the container.
const COPIED_ROOT: &str = "demo-ca.crt";

// Parameters of the terminal's "Select Graphic Rendition" sequence.
const BOLD: &str = "1";
const FAINT: &str = "2";
const GREEN: &str = "32";
const BOLD_RED: &str = "1;31";

/// Standard output, with what it can display.
pub struct Terminal {
    terminal: bool,
    color: bool,
}

impl Terminal {
    pub fn new() -> Self {
        let terminal = stdout().is_terminal();
        let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        Self {
            terminal,
            color: terminal && !plain,
        }
    }

    /// Prints the addresses and files of the demo, and commands to try.
    pub fn print_introduction(&self, files: &DemoFiles, gateway: &Gateway, rotate_every: Duration) {
        let http = gateway.http();
        let https = gateway.https();
        let admin = gateway.admin();
        let mut text = format!("\n{}\n\n", self.paint(BOLD, "Portcullis demo"));
        for (name, value) in [
            ("HTTP", http.to_string()),
            ("HTTPS", https.to_string()),
            ("Admin", format!("http://{admin}/")),
            (
                "Files",
                format!(
                    "{}   edit them, changes apply immediately",
                    shell(files.manifests())
                ),
            ),
            ("Log", shell(files.log())),
        ] {
            text += &format!("  {}  {value}\n", self.paint(FAINT, &format!("{name:<5}")));
        }

        text += "\nCommands to run in another terminal:\n";
        for (about, command) in commands(files, gateway) {
            text += &format!(
                "\n  {}\n  {command}\n",
                self.paint(GREEN, &format!("# {about}"))
            );
        }

        text += &format!(
            "\nReplacing the certificate of {} every {} s while clients connect, starting with \
             some bad certificates. Press Ctrl-C to stop.\n\n",
            self.paint(BOLD, ROTATED),
            rotate_every.as_secs_f32()
        );
        self.write(&text);
    }

    pub fn print_rotation(&self, rotations: &Rotations, stats: &LoadStats) {
        if self.terminal {
            self.refresh(rotations, stats)
        } else {
            self.write(&format!("{}\n", self.line(rotations, stats)))
        }
    }

    /// `reason` is that of the hold.
    pub fn print_accident(&self, accident: Accident, reason: Option<&str>) {
        let outcome = match reason {
            Some(reason) => self.paint(
                GREEN,
                &format!("held ({})", portcullis_base::text::printable(reason)),
            ),
            None => self.paint(BOLD_RED, "not held"),
        };
        let start = if self.terminal { "\r\x1b[2K" } else { "" };
        self.write(&format!(
            "{start}  renewed with {}: {outcome}\n",
            accident.description()
        ));
    }

    pub fn refresh(&self, rotations: &Rotations, stats: &LoadStats) {
        if self.terminal {
            // Disables line wrapping: a wrapped line could not be overwritten.
            self.write(&format!(
                "\r\x1b[2K\x1b[?7l{}\x1b[?7h",
                self.line(rotations, stats)
            ));
        }
    }

    /// Prints the totals at the end, with each number of failures in green or red.
    pub fn print_summary(&self, rotations: &Rotations, stats: &LoadStats, elapsed: Duration) {
        let mut text = String::new();
        if self.terminal {
            text += "\n";
        }

        let mut sorted = rotations.latencies.clone();
        sorted.sort();
        let middle = sorted.get(sorted.len() / 2).copied().unwrap_or_default();
        let worst = sorted.last().copied().unwrap_or_default();

        text += &format!(
            "\n{} in {} s\n  rotations    {}, {} failed; time to take effect: median {}, max {}\n  \
             bad renewals {} held, {} not held\n  \
             handshakes   {}, {} failed, {} with an outdated certificate\n  \
             requests     {}, {} failed\n  connections  {} lost\n",
            self.paint(BOLD, "Done"),
            elapsed.as_secs(),
            sorted.len(),
            self.failures(rotations.failed),
            milliseconds(middle),
            milliseconds(worst),
            rotations.held,
            self.failures(rotations.not_held),
            stats.handshakes.get(),
            self.failures(stats.failed_handshakes.get()),
            self.failures(stats.older_certificates.get()),
            stats.requests.get(),
            self.failures(stats.failed_requests.get()),
            self.failures(stats.lost_connections.get()),
        );
        if let Some(error) = &*stats.last_error.borrow() {
            text += &format!(
                "  last error   {}\n",
                portcullis_base::text::printable(error)
            );
        }
        self.write(&text);
    }

    fn line(&self, rotations: &Rotations, stats: &LoadStats) -> String {
        let (before, now) = rotations.serials;
        let rotation = match rotations.latencies.last() {
            Some(latency) => format!(
                "serial {before:x} -> {now:x}  served after {}",
                milliseconds(*latency)
            ),
            None => format!("serial {now:x}"),
        };
        format!(
            "  rotations {}  {rotation}  handshakes {} ({} failed)  requests {} ({} failed)",
            rotations.latencies.len(),
            stats.handshakes.get(),
            self.failures(stats.failed_handshakes.get()),
            stats.requests.get(),
            self.failures(stats.failed_requests.get()),
        )
    }

    fn failures(&self, number: u64) -> String {
        let color = if number == 0 { GREEN } else { BOLD_RED };
        self.paint(color, &number.to_string())
    }

    fn paint(&self, code: &str, text: &str) -> String {
        if self.color {
            format!("\x1b[{code}m{text}\x1b[0m")
        } else {
            text.to_owned()
        }
    }

    /// The demo continues if the reader exits, such as `head`.
    fn write(&self, text: &str) {
        let mut out = stdout().lock();
        let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
    }
}

/// The commands that the user can try against the demo, each after its description.
fn commands(files: &DemoFiles, gateway: &Gateway) -> Vec<(&'static str, String)> {
    let http = gateway.http();
    let https = gateway.https();
    let admin = gateway.admin();

    // A proxy from the environment could not reach the demo.
    const CURL: &str = "curl --silent --show-error --noproxy '*'";

    let mut commands = Vec::new();
    let ca = if container::is_own_image() {
        let copy = container::copy_command(&files.root_certificate(), COPIED_ROOT);
        commands.push(("The root certificate, which the other commands need", copy));
        COPIED_ROOT.to_owned()
    } else {
        shell(files.root_certificate())
    };

    let curl = |more: &str| format!("{CURL} --cacert {ca} --connect-to ::{https} {more}");
    let openssl = |name: &str, more: &str, filter: &str| {
        format!(
            "openssl s_client -connect {https} -servername {name} -CAfile {ca} \
             -verify_return_error {more}</dev/null 2>/dev/null | {filter}"
        )
    };
    let certificate = "openssl x509 -noout -serial -dates -ext subjectAltName";
    let key = "openssl x509 -noout -text | grep 'Public Key Algorithm'";
    commands.extend([
        (
            "A request, as the backend received it",
            curl(&format!("https://{ROTATED}/hello")),
        ),
        (
            "A request with a body over HTTP/1.1",
            curl(&format!(
                "--http1.1 --data 'some text' https://{ROTATED}/form"
            )),
        ),
        (
            "Redirect from HTTP to HTTPS",
            format!("{CURL} --head --connect-to ::{http} http://{ROTATED}/hello"),
        ),
        (
            "The certificate that is rotated: run it again for a new serial number",
            openssl(ROTATED, "", certificate),
        ),
        (
            "A host that matches a wildcard",
            curl(&format!("https://{WILD}/")),
        ),
        (
            "A host with two certificates: clients without ECDSA get the RSA certificate",
            openssl(BOTH, "-sigalgs rsa_pss_rsae_sha256 ", key),
        ),
        (
            "The same host: other clients get the ECDSA certificate",
            openssl(BOTH, "", key),
        ),
        (
            "A certificate from PEM files, as written by certbot",
            curl(&format!("https://{FILES}/")),
        ),
        (
            "OCSP stapling: the handshake contains the response of the demo's responder",
            openssl(
                OCSP,
                "-status ",
                "grep -E 'OCSP [Rr]esponse|Cert Status|Next Update'",
            ),
        ),
        (
            "Readiness check, as used by load balancers",
            format!("{CURL} --fail http://{admin}/readyz"),
        ),
    ]);
    commands
}

fn milliseconds(duration: Duration) -> String {
    format!("{:.1} ms", duration.as_secs_f64() * 1000.0)
}
