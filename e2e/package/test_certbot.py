"""The move from another web server with certbot. Pebble is the CA, and validates on port 80."""

import json
import ssl
from pathlib import Path
from unittest import TestCase

from machine import InstalledPackage, attempt, eventually, follow_manual, run
from traffic import HOST

LEAF = Path(f"/etc/letsencrypt/live/{HOST}/cert.pem")
PEBBLE = {
    "listenAddress": "127.0.0.1:14000",
    "certificate": "/run/pebble.crt",
    "privateKey": "/run/pebble.key",
    "httpPort": 80,
    "tlsPort": 443,
}


def wait_for_port(port: int) -> None:
    eventually(f"port {port}", lambda: run(f"ss --no-header --listening --tcp sport = :{port}"))


def start_pebble(test: TestCase) -> None:
    """Pebble forgets its accounts, so certbot must forget them too."""
    test.addCleanup(run, "systemctl stop pebble; rm -r /etc/letsencrypt/{accounts,archive,live,renewal,renewal-hooks}")
    Path("/run/pebble.json").write_text(json.dumps({"pebble": PEBBLE}))
    run("""
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost \
            -addext subjectAltName=DNS:localhost -keyout /run/pebble.key -out /run/pebble.crt
        cat /run/pebble.crt >>/etc/ssl/certs/ca-certificates.crt
        systemd-run --unit pebble -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 -E PEBBLE_AUTHZREUSE=0 \
            pebble -config /run/pebble.json
    """)
    wait_for_port(14000)


def get_certificate_with_another_server() -> None:
    run("systemctl stop portcullis; systemd-run --unit webroot python3 -m http.server --directory /srv 80")
    wait_for_port(80)
    run(f"""
        echo 'no-random-sleep-on-renew = true' >/etc/letsencrypt/cli.ini
        certbot certonly --non-interactive --agree-tos --register-unsafely-without-email \
            --server https://localhost:14000/dir --webroot --webroot-path /srv --domain {HOST}
        systemctl stop webroot
        systemctl start portcullis
    """)


def serves_newest_certificate() -> bool:
    return ssl.get_server_certificate((HOST, 443)) == LEAF.read_text()


class Certbot(InstalledPackage):
    def test_its_certificates_are_served_and_renewed_behind_the_gateway(self) -> None:
        start_pebble(self)
        get_certificate_with_another_server()

        run("mkdir /etc/letsencrypt/live/a-damaged-one")
        follow_manual("renewal-hooks")
        eventually("the existing certificate", serves_newest_certificate)
        self.assertIn("denied", attempt(f"sudo -u nobody cat /etc/portcullis/manifests/certbot/{HOST}.pem").stdout)

        follow_manual("manifests/certbot.yaml")
        follow_manual("--standalone")
        eventually("the first renewal", serves_newest_certificate)

        # The timer of certbot passes no options, so they must have been saved.
        previous = LEAF.read_text()
        run("certbot renew --force-renewal")
        self.assertNotEqual(LEAF.read_text(), previous)
        eventually("the second renewal", serves_newest_certificate)
        self.assertIn(f"ingress=default/site:{HOST}/.well-known/acme-challenge", self.journal())

    def test_a_folder_that_only_root_can_read_is_reported_with_its_repair(self) -> None:
        run("install -d -m 700 /etc/private; ln -s /etc/private /etc/portcullis/manifests/live")

        eventually("the problem", lambda: "deploy hook" in attempt("portcullis problems --output json").stdout)
        self.assertIn("sudo -u portcullis", run("portcullis check /etc/portcullis/manifests"))
        with self.assertRaisesRegex(AssertionError, "Unreadable"):
            follow_manual("portcullis check")
