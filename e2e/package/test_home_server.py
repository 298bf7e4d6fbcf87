"""One whole home server, set up as the guides say. After each step, all visitors must get the same answers.

The repository in /srv/home has `sites`, the gateway's folder, beside `public` and `dist`. Certbot renews at Pebble, and
oauth2-proxy is the forward-auth service.
"""

import re
from dataclasses import dataclass
from pathlib import Path

from machine import INSTALL, MANUAL, SETTINGS, InstalledPackage, attempt, eventually, follow_manual, run
from test_certbot import (
    LEAF,
    get_certificate_with_another_server,
    serves_newest_certificate,
    start_pebble,
    wait_for_port,
)
from traffic import HOST

HOME = Path("/srv/home")
SITES = HOME / "sites"
GUARD = f"kind: Sites\nsites:\n  {HOST}: {{ to: 3000, auth-secret: users.htpasswd }}\n"
DRAFTS = "kind: Sites\nsites:\n  blog.localhost/drafts: { allowlist-source-range: 10.0.0.0/8 }\n"
# The password is `secret`.
USER = "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n"

FILES = {
    "public/index.html": "blog 1",
    "public/drafts/index.html": "draft",
    "public/.git/config": "private",
    "dist/index.html": "shop",
    "dist/assets/app.js": "script",
    "sites/guard.yaml": GUARD,
    "sites/drafts.yaml": DRAFTS,
    "sites/users.htpasswd": USER,
    "sites/compose.yaml": "services:\n  wiki:\n    image: wiki\n    ports: ['3000:3000']\n",
    "sites/renovate.json": '{"extends": ["config:recommended"]}\n',
    "sites/deploy.yml": "- hosts: home\n  tasks:\n    - command: git pull\n",
    "sites/README.md": "# Home\n",
}


@dataclass(frozen=True)
class Visit:
    url: str
    status: int
    shows: str = ""  # a pattern for the head and the body
    curl: str = ""

    def is_right(self) -> bool:
        output = attempt(f"curl --silent --insecure --include --path-as-is {self.curl} '{self.url}'").stdout
        return output.split()[1:2] == [str(self.status)] and bool(re.search(self.shows, output))


ANN = "--user ann:secret"
TABLE = [
    Visit("https://blog.localhost/", 200, "blog"),
    Visit("http://blog.localhost/", 308, "location: https://blog.localhost"),
    Visit("https://blog.localhost/", 206, "bl$", "--range 0-1"),
    Visit("https://blog.localhost/drafts/", 403),
    Visit("https://blog.localhost/.git/config", 404),
    Visit("https://blog.localhost/../sites/users.htpasswd", 404),
    Visit("https://shop.localhost/orders/7", 200, "shop"),
    Visit("https://shop.localhost/assets/app.js", 200, "immutable"),
    Visit("https://shop.localhost/assets/gone.js", 404),
    Visit("https://shop.localhost/api/users", 200, "ok$"),
    Visit(f"https://{HOST}/", 401),
    Visit(f"https://{HOST}/", 200, "ok$", ANN),
    Visit(f"https://{HOST}/", 401, curl="--user ann:wrong"),
    Visit("https://wiki.localhost/page?a=1", 302, "location: https://id.example.com/.*state=.*page"),
    Visit("https://wiki.localhost/page", 302, curl="--header 'X-Forwarded-Uri: /feed'"),
    Visit("https://wiki.localhost/feed/../page", 302),
    Visit("https://wiki.localhost/feed", 200, "ok$"),
    Visit("https://wiki.localhost/page", 200, "ok$", ANN),
    Visit("https://other.localhost/", 404),
]


def wrong_answers() -> list[Visit]:
    return [visit for visit in TABLE if not visit.is_right()]


def write_repository() -> None:
    files = dict(FILES)
    for name in ("sites/static.yaml", "sites/wiki.yaml"):
        [files[name]] = re.findall(rf"^```yaml\n(# {name}\n.*?)^```", MANUAL.read_text(), re.DOTALL | re.MULTILINE)
    for name, text in files.items():
        (HOME / name).parent.mkdir(parents=True, exist_ok=True)
        (HOME / name).write_text(text)


def start_forward_auth() -> None:
    """Nobody follows the redirect to the provider: a password stands in for the session."""
    Path("/run/wiki.htpasswd").write_text(USER)
    run("""
        systemd-run --unit forward-auth /mnt/oauth2-proxy --http-address=127.0.0.1:4180 \
            --upstream=static://202 --skip-provider-button --reverse-proxy --set-xauthrequest \
            --provider=github --login-url=https://id.example.com/ --client-id=wiki --client-secret=test \
            --email-domain=example.com --cookie-secret=0123456789abcdef --htpasswd-file=/run/wiki.htpasswd \
            --skip-auth-route=^/feed
    """)
    wait_for_port(4180)


class HomeServer(InstalledPackage):
    def assert_table(self, step: str) -> None:
        self.assertEqual(wrong_answers(), [], step)

    def set_up_as_in_the_guides(self) -> None:
        self.addCleanup(run, f"systemctl stop forward-auth; rm -r {HOME}")
        start_pebble(self)
        get_certificate_with_another_server()
        start_forward_auth()
        write_repository()

        run("rm /etc/portcullis/manifests/app.yaml")
        folders = f"manifests: [{SITES}, /etc/portcullis/manifests]"
        SETTINGS.write_text(re.sub("manifests: .*", folders, SETTINGS.read_text()) + "local-ca: true\n")
        follow_manual("renewal-hooks")
        follow_manual("manifests/certbot.yaml")
        run("systemctl restart portcullis")

    def test_it_answers_the_same_through_renewals_deployments_typos_and_restarts(self) -> None:
        self.set_up_as_in_the_guides()
        self.assert_table("the start")

        previous = LEAF.read_text()
        follow_manual("--standalone")
        self.assertNotEqual(LEAF.read_text(), previous)
        eventually("the renewal", serves_newest_certificate)
        self.assert_table("the renewal")

        # As `rsync --delete` does with a renamed file. The visit in between must not get through.
        (SITES / "drafts.yaml").unlink()
        answer = run("sleep 0.5; curl --silent --insecure https://blog.localhost/drafts/")
        (SITES / "private.yaml").write_text(DRAFTS)
        (HOME / "public/index.html").write_text("blog 2")
        self.assertIn("403", answer)
        routes = "curl --silent '127.0.0.1:10254/api/v1/host?name=blog.localhost'"
        eventually("the deployment", lambda: "private.yaml" in attempt(routes).stdout)
        self.assertTrue(Visit("https://blog.localhost/", 200, "blog 2").is_right())
        self.assert_table("the deployment")

        (SITES / "guard.yaml").write_text(GUARD.replace("}", ""))
        eventually("the refusal", lambda: "guard.yaml" in attempt("portcullis hosts").stdout)
        self.assert_table("the typo")

        restart = attempt("portcullis restart")
        self.assertEqual(restart.returncode, 1)
        self.assertIn("guard.yaml", restart.stdout)
        self.assert_table("the restart")

        run(INSTALL)
        self.assert_table("the upgrade")

        run("systemctl stop portcullis; systemctl start portcullis")
        self.assert_table("the stop")

        (SITES / "guard.yaml").write_text(GUARD)
        eventually("the repair", lambda: "waiting" not in attempt("portcullis hosts").stdout)
        run("portcullis restart")
        self.assert_table("the repair")

    def test_a_folder_that_the_service_cannot_read_is_a_problem(self) -> None:
        self.addCleanup(run, "rm -r /home/www")
        run("install -d /home/www")
        Path("/etc/portcullis/manifests/www.yaml").write_text(
            "kind: Sites\nsites:\n  www.localhost: { files: /home/www }\n"
        )

        eventually("the problem", lambda: "use /srv or /var/www" in attempt("portcullis problems --output json").stdout)
