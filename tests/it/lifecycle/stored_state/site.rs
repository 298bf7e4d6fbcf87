//! A gateway that has something in every store of a single machine.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use portcullis_base::clock::now;
use portcullis_certs::ocsp::testing::Ca;
use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::{eventually, geoip};
use serde_json::{Value, json};

use super::faults::{Contents, contents};
use super::spawn;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::Folder;
use crate::fixtures::manifests::{Ingress, secret};
use crate::tls::client_certificates::setup::ca;
use crate::tls::gate::sites::{leaf_of, verified};
use crate::tls::ocsp::responder::{Responder, ResponderMode};
use crate::tls::ocsp::site::write_host;

pub const MANIFESTS: &str = "last-good-manifests";
pub const HOLDS: &str = "held-certificates.json";
pub const ACME: &str = "acme";
pub const LOCAL_CA: &str = "local-ca";
pub const STORES: [&str; 7] = [
    MANIFESTS,
    HOLDS,
    ACME,
    LOCAL_CA,
    "revocation-lists",
    "ocsp",
    "last-good-geoip",
];

const DAY: i64 = 24 * 3600;
const DATABASE: &str = "GeoLite2-Country.mmdb";
const SETTINGS: &str = "\
state-dir: state
local-ca: true
acme-email: ops@example.com
ocsp-allowed-cidrs: [127.0.0.0/8]
use-geoip2: true
maxmind-edition-ids: GeoLite2-Country
http-snippet: 'map $geoip2_country_code $is_banned { AQ 1; }'";

/// The hosts and paths that an allowlist, a revocation list and a GeoIP database deny.
const DENIED: [(&str, &str); 3] = [
    ("shop.example", "/admin"),
    ("revoked-backend.example", "/"),
    ("banned.example", "/"),
];

pub struct Site {
    root: Authority,
    held: PemPair,
    geoip: tempfile::TempDir,
    responder: Responder,
    has_lists: Arc<AtomicBool>,
    /// The files of all stores except ACME, whose failed orders keep changing its files.
    stored: Contents,
    _servers: [Backend; 3],
}

impl Site {
    pub fn start() -> (Self, Gateway) {
        let root = Authority::new("root");
        let held = root.leaf(&["held.example"]).issue();
        let has_lists = Arc::new(AtomicBool::new(true));
        let lists = serve_list(root.revocation_list(&[7]), has_lists.clone());
        let revoked = root.leaf(&["revoked-backend.example"]).serial(7).issue();
        let revoked = Backend::secured_echo(&revoked);
        let web = Backend::echo();

        let geoip = tempfile::tempdir().unwrap();
        let country = json!({"country": {"iso_code": "AQ"}});
        let database = geoip::database(&[([127, 0, 0, 0].into(), 8, country)]);
        fs::write(geoip.path().join(DATABASE), database).unwrap();

        let with_lists = format!(
            "namespace: default, annotations: {{portcullis.dev/crl-urls: 'http://{}/1.crl'}}",
            lists.address()
        );
        let gateway = Setup::new()
            .setting(SETTINGS)
            .setting(&format!("geoip2-dir: {}", geoip.path().display()))
            .setting(&format!("acme-directory: https://{}/", refusing_address()))
            .service("web", &[web.address()])
            .service("revoked", &[revoked.address()])
            .manifest(routes())
            .manifest(ca("ca", &root.pem(), None).replace("namespace: default", &with_lists))
            .named("admin.yaml", &admin())
            .named("held.yaml", &secret("held", &held))
            .start();

        let expired = root
            .leaf(&["held.example"])
            .valid(now() - 9 * DAY, now() - DAY);
        gateway.write("held.yaml", &secret("held", &expired.issue()));

        let issuer = Arc::new(Ca::new("issuer"));
        let responder = Responder::start(&issuer, ResponderMode::Revoked, Duration::ZERO);
        let leaf = issuer
            .leaf()
            .names(&["a.example"])
            .urls(&[&responder.url])
            .issue();
        responder.knows(&leaf);
        let first = eventually("the manifests are stored", || accepted_mark(&gateway));
        write_host(&gateway.folder, "a.example", &leaf, &[&issuer.der]);
        eventually("the last manifest is stored", || {
            accepted_mark(&gateway).is_some_and(|mark| mark != first)
        });

        let mut site = Self {
            root,
            held,
            geoip,
            responder,
            has_lists,
            stored: Contents::new(),
            _servers: [lists, revoked, web],
        };
        site.record_stores(&gateway);
        site.assert_whole(&gateway);
        (site, gateway)
    }

    fn record_stores(&mut self, gateway: &Gateway) {
        let of_store = |store: &str| contents(&gateway.path("state").join(store));
        let is_written = |store: &str| {
            let files = of_store(store);
            let is_draft = files
                .keys()
                .any(|file| file.to_string_lossy().contains(".draft-"));
            !files.is_empty() && !is_draft
        };

        for store in STORES {
            eventually(store, || is_written(store));
            if store != ACME {
                self.stored.extend(of_store(store));
            }
        }
    }

    /// Waits until all stores have what they had after the start.
    pub fn until_stored(&self, gateway: &Gateway) {
        for (file, content) in &self.stored {
            // The responder signs each response again.
            let is_ocsp = file
                .extension()
                .is_some_and(|extension| extension == "withdrawn");
            eventually(&file.to_string_lossy(), || {
                fs::read(file).is_ok_and(|found| {
                    found == *content || is_ocsp && found.len() > content.len() / 2 && found[0] != 0
                })
            });
        }
        eventually("the ACME state", || has_acme_state(gateway));
    }

    /// Starts a gateway that can learn what to deny only from the state directory.
    pub fn start_without_sources(&self, folder: Folder) -> Gateway {
        self.spawn_without_sources(folder).ready()
    }

    pub fn spawn_without_sources(&self, folder: Folder) -> Gateway {
        self.break_downloads();
        folder.write("manifests/admin.yaml", &(admin() + "\nbroken: ["));
        spawn(folder)
    }

    /// Leaves the state directory as the only source of the CRL, the revocation and the database.
    pub fn break_downloads(&self) {
        self.has_lists.store(false, Ordering::SeqCst);
        self.responder.behave(ResponderMode::Cached);
        fs::write(self.geoip.path().join(DATABASE), "Invalid license key").unwrap();
    }

    #[track_caller]
    pub fn assert_denies(&self, gateway: &Gateway, case: &str) {
        assert_eq!(
            gateway.client().get("shop.example", "/").status,
            200,
            "{case}"
        );
        for (host, path) in DENIED {
            let status = gateway.client().get(host, path).status;
            assert!(status >= 400, "{case}: {host}{path} gets {status}");
        }
    }

    /// Checks that each store has its effect.
    #[track_caller]
    pub fn assert_whole(&self, gateway: &Gateway) {
        self.assert_denies(gateway, "with all stores");
        assert_eq!(gateway.client().get("shop.example", "/admin").status, 403);
        assert_eq!(gateway.client().get("banned.example", "/").status, 403);
        assert_eq!(
            verified(gateway, &self.root.pem(), "held.example"),
            Ok(leaf_of(&self.held))
        );

        let local_root = &self.stored[&gateway.path("state/local-ca/ca.crt")];
        verified(
            gateway,
            str::from_utf8(local_root).unwrap(),
            "app.localhost",
        )
        .unwrap();
        eventually("the revocation is known", || {
            gateway
                .reasons()
                .iter()
                .any(|reason| reason == "CertificateRevoked")
        });
    }
}

/// Returns the content of the file that is written after all entries of a configuration.
fn accepted_mark(gateway: &Gateway) -> Option<Vec<u8>> {
    let mut all = contents(&gateway.path("state").join(MANIFESTS)).into_iter();
    all.find_map(|(file, content)| file.ends_with("accepted").then_some(content))
}

fn serve_list(list: String, is_up: Arc<AtomicBool>) -> Backend {
    Backend::on_request(move |_, wire| {
        if is_up.load(Ordering::SeqCst) {
            let length = list.len();
            let _ = wire.send(format!(
                "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{list}"
            ));
        }
        After::Close
    })
}

fn admin() -> String {
    Ingress::new("admin", "shop.example")
        .path("Prefix", "/admin", "web")
        .annotation("whitelist-source-range", "192.0.2.0/24")
        .yaml()
}

fn routes() -> String {
    let web = |name: &str, host: &str| Ingress::new(name, host).path("Prefix", "/", "web");
    let issued = |name: &str, host: &str| {
        crate::fixtures::site::ingress(name, host, &[&format!("{{hosts: [{host}]}}")])
    };

    [
        web("shop", "shop.example").yaml(),
        web("held", "held.example").tls("held").yaml(),
        web("banned", "banned.example")
            .annotation("configuration-snippet", "if ($is_banned) { return 403; }")
            .yaml(),
        Ingress::new("revoked", "revoked-backend.example")
            .path("Prefix", "/", "revoked")
            .annotation("backend-protocol", "HTTPS")
            .annotation("proxy-ssl-verify", "on")
            .annotation("proxy-ssl-secret", "default/ca")
            .yaml(),
        issued("local", "app.localhost"),
        issued("ordered", "ordered.example"),
    ]
    .join("\n---\n")
}

pub fn has_acme_state(gateway: &Gateway) -> bool {
    fs::read_to_string(gateway.path("state/acme/state"))
        .is_ok_and(|text| serde_json::from_str::<Value>(&text).is_ok())
}
