mod last_good;
mod links;
mod properties;
mod reading;
mod ready_policies;
mod refused;
mod roots;
mod saved_files;
mod simulated;
mod unreadable;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_store::objects::{Kind, ObjectName, SecretOrigin};
use portcullis_store::{Event, Store};
use tempfile::TempDir;
use tokio::sync::mpsc::{self, Receiver};

use super::*;
use crate::SourceHealth;
use crate::origins::FileOrigins;

/// Timeout for all operations.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A folder with a running source, and the state that its batches produced.
struct Fixture {
    folder: TempDir,
    batches: Receiver<Batch>,
    store: Store,
    diagnostics: BTreeMap<PathBuf, Vec<Diagnostic>>,
    origins: FileOrigins,
    health: SourceHealth,
    /// Events such as "apply Secret web/tls".
    log: Vec<String>,
}

impl Fixture {
    async fn start(prepare: impl FnOnce(&Path)) -> Self {
        Self::start_at("", prepare).await
    }

    /// Starts with `root`, a path in the folder, as the root.
    async fn start_at(root: &str, prepare: impl FnOnce(&Path)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        prepare(folder.path());
        let (sender, batches) = mpsc::channel(4);
        let source = DirectorySource {
            roots: vec![folder.path().join(root)],
            pem_namespace: "pem".into(),
            ca_reads_accounts: false,
        };
        tokio::spawn(source.run(Vec::new(), None, tokio::sync::watch::channel(()).1, sender));
        let mut fixture = Self {
            folder,
            batches,
            store: Store::new(),
            diagnostics: BTreeMap::new(),
            origins: FileOrigins::default(),
            health: SourceHealth::Healthy,
            log: Vec::new(),
        };
        while !fixture.next().await {}
        fixture
    }

    /// Applies the next batch. Returns whether it is synced.
    async fn next(&mut self) -> bool {
        let batch = tokio::time::timeout(TEST_TIMEOUT, self.batches.recv())
            .await
            .expect("a batch")
            .unwrap();
        for event in batch.events {
            self.log.push(match &event {
                Event::Apply(object) => {
                    format!("apply {} {}", object.kind(), object.metadata().name)
                }
                Event::Delete(kind, name) => format!("delete {kind} {name}"),
                Event::Close(coverage) => {
                    let (kind, name) = coverage.id();
                    format!("close {kind} {name}")
                }
                Event::File(_) | Event::TrustFile(..) => continue,
                Event::Intermediates(..) | Event::CaFile(..) | Event::Download(..) => {
                    "certificates".into()
                }
                Event::Staple(_)
                | Event::StapleGone(_)
                | Event::Revocation(..)
                | Event::Listening(..)
                | Event::ClusterIssuer(_) => {
                    unreachable!("not from a folder")
                }
            });
            self.store.apply(event);
        }
        self.store.take_changes();
        batch
            .origins
            .into_iter()
            .for_each(|origin| self.origins.apply(origin));
        if let Some(health) = batch.health {
            self.health = health;
        }
        for file in batch.diagnostics {
            self.diagnostics
                .insert(file.file.to_path_buf(), file.diagnostics);
        }
        batch.synced
    }

    async fn until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
        while !condition(self) {
            assert!(
                tokio::time::Instant::now() < deadline,
                "{what}: {:?} {:?}",
                self.log,
                self.diagnostics
            );
            self.next().await;
        }
    }

    /// Waits until `name` (a Secret) has a certificate with this serial.
    async fn until_serial(&mut self, name: &str, serial: &str) {
        self.until(serial, |fixture| fixture.serial(name) == serial)
            .await;
    }

    fn serial(&self, name: &str) -> String {
        let pair = self
            .store
            .secret(&ObjectName::new("pem", name))
            .and_then(|secret| secret.pair.clone());
        pair.map(|pair| pair.unwrap().serial.to_string())
            .unwrap_or_default()
    }

    /// Returns the file that defines the ConfigMap `default/name`.
    fn origin(&self, name: &str) -> Option<PathBuf> {
        let object = ObjectRef::new(Kind::ConfigMap, &ObjectName::new("default", name));
        let diagnostic = Diagnostic::new(Severity::Info, object, "", Reason::InvalidValue, "");
        self.origins
            .locate(diagnostic)
            .file
            .map(|file| file.to_path_buf())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn data(&self, name: &str) -> Option<&str> {
        let map = self.store.config_map(&ObjectName::new("default", name))?;
        map.data.get("value").map(String::as_str)
    }

    /// Returns the diagnostics' reasons, except the warning that the folder has no objects.
    fn reasons(&self) -> Vec<&str> {
        let all = self
            .diagnostics
            .values()
            .flatten()
            .map(|diagnostic| diagnostic.reason.as_str());
        all.filter(|reason| *reason != "NoManifests").collect()
    }

    /// Waits until all earlier changes are processed, with a sentinel object.
    async fn settle(&mut self, sentinel: &str) {
        rename_into(
            &self.path(&format!("{sentinel}.yaml")),
            &config_map(sentinel, "sentinel"),
        );
        self.until(sentinel, |fixture| fixture.data(sentinel).is_some())
            .await;
    }
}

fn config_map(name: &str, value: &str) -> String {
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {name}\ndata:\n  value: {value:?}\n"
    )
}

fn rename_into(path: &Path, text: &str) {
    let temporary = path.with_extension("part");
    fs::write(&temporary, text).unwrap();
    fs::rename(temporary, path).unwrap();
}

struct Pem {
    certificate: String,
    key: String,
}

/// Returns a self-signed pair for `example.test` with a one-byte serial.
fn pem(serial: u8) -> Pem {
    let mut parameters = rcgen::CertificateParams::new(vec!["example.test".into()]).unwrap();
    parameters.serial_number = Some(vec![serial].into());
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    Pem {
        certificate: parameters.self_signed(&key).unwrap().pem(),
        key: key.serialize_pem(),
    }
}

fn write_pair(folder: &Path, pem: &Pem) {
    fs::create_dir_all(folder).unwrap();
    fs::write(folder.join("tls.crt"), &pem.certificate).unwrap();
    fs::write(folder.join("tls.key"), &pem.key).unwrap();
}

/// Updates a mounted volume as kubelet does.
fn swap_volume(folder: &Path, version: u8, pem: &Pem) {
    let name = format!("..2026_{version}");
    write_pair(&folder.join(&name), pem);
    let old = fs::read_link(folder.join("..data")).ok();
    symlink(&name, folder.join("..data_tmp")).unwrap();
    fs::rename(folder.join("..data_tmp"), folder.join("..data")).unwrap();
    for file in ["tls.crt", "tls.key"] {
        if !folder.join(file).exists() {
            symlink(Path::new("..data").join(file), folder.join(file)).unwrap();
        }
    }
    if let Some(old) = old {
        fs::remove_dir_all(folder.join(old)).unwrap();
    }
}

#[tokio::test]
async fn the_first_batch_has_everything() {
    let mut fixture = Fixture::start(|folder| {
        fs::create_dir_all(folder.join("deep/er")).unwrap();
        fs::write(folder.join("deep/er/a.yml"), config_map("a", "1")).unwrap();
        fs::write(
            folder.join("b.json"),
            r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"b"}}"#,
        )
        .unwrap();
        fs::write(folder.join(".hidden.yaml"), "{").unwrap();
        fs::create_dir(folder.join("..2026")).unwrap();
        fs::write(folder.join("..2026/c.yaml"), "{").unwrap();
        fs::write(folder.join("notes.txt"), "{").unwrap();
        write_pair(&folder.join("shop"), &pem(7));
    })
    .await;
    fixture.log.sort();
    assert_eq!(
        fixture.log,
        [
            "apply ConfigMap default/a",
            "apply ConfigMap default/b",
            "apply Secret pem/shop"
        ]
    );
    assert!(fixture.diagnostics.is_empty());
    let secret = fixture
        .store
        .secret(&ObjectName::new("pem", "shop"))
        .unwrap();
    assert_eq!(secret.origin, SecretOrigin::PemPair);
    assert_eq!(
        fixture.store.hosts(),
        [HostPattern::parse("example.test").unwrap()].into()
    );
}

#[tokio::test]
async fn repeated_volume_swaps_are_followed() {
    let mut fixture = Fixture::start(|folder| swap_volume(&folder.join("shop"), 1, &pem(1))).await;
    for version in 2..6 {
        swap_volume(&fixture.path("shop"), version, &pem(version));
        fixture
            .until_serial("shop", &format!("{version:02x}"))
            .await;
    }
    assert!(fixture.reasons().is_empty());
}

#[tokio::test]
async fn a_root_may_be_a_mounted_volume() {
    let mut fixture = Fixture::start(|folder| swap_volume(folder, 1, &pem(1))).await;
    for version in 2..5 {
        swap_volume(fixture.folder.path(), version, &pem(version));
        let serial = format!("{version:02x}");
        fixture
            .until("the swap", |fixture| {
                let host = HostPattern::parse("example.test").unwrap();
                let mut secrets = fixture.store.pem_pairs_of(&host);
                secrets.any(|it| matches!(&it.pair, Some(Ok(pair)) if *pair.serial == *serial))
            })
            .await;
    }
}

#[tokio::test]
async fn only_changed_objects_are_sent() {
    let mut fixture = Fixture::start(|folder| {
        for number in 0..50 {
            let name = format!("m{number}");
            fs::write(folder.join(format!("{name}.yaml")), config_map(&name, "1")).unwrap();
        }
        fs::write(
            folder.join("two.yaml"),
            config_map("x", "1") + "---\n" + &config_map("z", "1"),
        )
        .unwrap();
    })
    .await;
    fixture.log.clear();
    rename_into(&fixture.path("m7.yaml"), &config_map("m7", "2"));
    fixture
        .until("the change", |fixture| fixture.data("m7") == Some("2"))
        .await;
    rename_into(
        &fixture.path("two.yaml"),
        &(config_map("x", "1") + "---\n" + &config_map("z", "2")),
    );
    fixture
        .until("the change", |fixture| fixture.data("z") == Some("2"))
        .await;
    rename_into(
        &fixture.path("m8.yaml"),
        &("# a comment\n".to_owned() + &config_map("m8", "1")),
    );
    fixture.settle("end").await;
    let expected = [
        "apply ConfigMap default/m7",
        "apply ConfigMap default/z",
        "apply ConfigMap default/end",
    ];
    assert_eq!(fixture.log, expected);
}

#[tokio::test]
async fn a_slowly_written_file_keeps_its_objects() {
    use std::io::Write;
    let mut fixture = Fixture::start(|folder| {
        let text = config_map("a", "1") + "---\n" + &config_map("b", "1");
        fs::write(folder.join("a.yaml"), text).unwrap();
    })
    .await;
    // Only a watch shows that a file is open, and watches start after the first batch.
    fixture.settle("watched").await;
    let mut file = fs::File::create(fixture.path("a.yaml")).unwrap();
    fixture.settle("truncated").await;
    // This part is valid YAML, so only the close event marks the end.
    file.write_all(config_map("a", "2").as_bytes()).unwrap();
    fixture.settle("half").await;
    assert_eq!(
        (fixture.data("a"), fixture.data("b")),
        (Some("1"), Some("1"))
    );
    file.write_all(b"---\n").unwrap();
    file.write_all(config_map("b", "2").as_bytes()).unwrap();
    drop(file);
    fixture
        .until("the change", |fixture| {
            fixture.data("a") == Some("2") && fixture.data("b") == Some("2")
        })
        .await;
    assert!(
        !fixture.log.iter().any(|line| line.starts_with("delete")),
        "{:?}",
        fixture.log
    );
}

#[tokio::test]
async fn invalid_or_empty_file_keeps_its_objects() {
    let mut fixture =
        Fixture::start(|folder| fs::write(folder.join("a.yaml"), config_map("a", "1")).unwrap())
            .await;
    rename_into(&fixture.path("a.yaml"), "apiVersion: v1\nkind: [\n");
    fixture
        .until("a diagnostic", |fixture| {
            fixture.reasons() == ["InvalidYaml"]
        })
        .await;
    rename_into(&fixture.path("a.yaml"), "");
    fixture
        .until("a diagnostic", |fixture| fixture.reasons() == ["EmptyFile"])
        .await;
    assert_eq!(fixture.data("a"), Some("1"));
    rename_into(&fixture.path("a.yaml"), &config_map("a", "2"));
    fixture
        .until("the repair", |fixture| {
            fixture.data("a") == Some("2") && fixture.reasons().is_empty()
        })
        .await;
}

#[tokio::test]
async fn deleting_a_file_deletes_its_objects() {
    let mut fixture = Fixture::start(|folder| {
        fs::write(folder.join("a.yaml"), config_map("a", "1")).unwrap();
        write_pair(&folder.join("shop"), &pem(1));
        fs::write(folder.join("bad.yaml"), "{").unwrap();
    })
    .await;
    fs::remove_file(fixture.path("a.yaml")).unwrap();
    fs::remove_file(fixture.path("bad.yaml")).unwrap();
    fs::remove_dir_all(fixture.path("shop")).unwrap();
    fixture
        .until("all to go", |fixture| {
            fixture.data("a").is_none()
                && fixture.serial("shop").is_empty()
                && fixture.reasons().is_empty()
        })
        .await;
    write_pair(&fixture.path("shop"), &pem(2));
    fixture.until_serial("shop", "02").await;
}

#[tokio::test]
async fn deleting_and_creating_again_is_one_change() {
    let mut fixture =
        Fixture::start(|folder| fs::write(folder.join("a.yaml"), config_map("a", "1")).unwrap())
            .await;
    fixture.log.clear();
    fs::remove_file(fixture.path("a.yaml")).unwrap();
    fs::write(fixture.path("a.yaml"), config_map("a", "2")).unwrap();
    fixture
        .until("the change", |fixture| fixture.data("a") == Some("2"))
        .await;
    assert_eq!(fixture.log, ["apply ConfigMap default/a"]);
}

#[tokio::test]
async fn folders_that_appear_are_followed() {
    let mut fixture = Fixture::start(|_| {}).await;
    fs::create_dir_all(fixture.path("one/two")).unwrap();
    fs::write(fixture.path("one/two/a.yaml"), config_map("a", "1")).unwrap();
    fixture
        .until("the file", |fixture| fixture.data("a") == Some("1"))
        .await;
    rename_into(&fixture.path("one/two/a.yaml"), &config_map("a", "2"));
    fixture
        .until("the change", |fixture| fixture.data("a") == Some("2"))
        .await;
    fs::rename(fixture.path("one"), fixture.path("other")).unwrap();
    rename_into(&fixture.path("other/two/a.yaml"), &config_map("a", "3"));
    fixture
        .until("the change after the move", |fixture| {
            fixture.data("a") == Some("3")
        })
        .await;
    rename_into(&fixture.path("other/two/a.yaml"), &config_map("a", "4"));
    fixture
        .until("the watch after the move", |fixture| {
            fixture.data("a") == Some("4")
        })
        .await;
}

#[tokio::test]
async fn a_replaced_link_to_a_folder_is_followed() {
    let mut fixture = Fixture::start(|folder| {
        for version in ["1", "2"] {
            fs::create_dir_all(folder.join(format!(".releases/{version}"))).unwrap();
            let file = folder.join(format!(".releases/{version}/a.yaml"));
            fs::write(file, config_map("a", version)).unwrap();
        }
        symlink(".releases/1", folder.join("current")).unwrap();
    })
    .await;
    assert_eq!(fixture.data("a"), Some("1"));
    symlink(".releases/2", fixture.path(".next")).unwrap();
    fs::rename(fixture.path(".next"), fixture.path("current")).unwrap();
    fixture
        .until("the other folder", |fixture| fixture.data("a") == Some("2"))
        .await;
    rename_into(&fixture.path("current/a.yaml"), &config_map("a", "3"));
    fixture
        .until("a change in it", |fixture| fixture.data("a") == Some("3"))
        .await;
}

#[tokio::test]
async fn a_new_link_to_a_folder_is_followed() {
    let mut fixture = Fixture::start(|folder| {
        fs::create_dir(folder.join(".elsewhere")).unwrap();
        fs::write(folder.join(".elsewhere/a.yaml"), config_map("a", "1")).unwrap();
    })
    .await;
    assert_eq!(fixture.data("a"), None);
    symlink(".elsewhere", fixture.path("link")).unwrap();
    fixture
        .until("the file behind it", |fixture| {
            fixture.data("a") == Some("1")
        })
        .await;
    rename_into(&fixture.path("link/a.yaml"), &config_map("a", "2"));
    fixture
        .until("a change in it", |fixture| fixture.data("a") == Some("2"))
        .await;
}

#[tokio::test]
async fn folder_can_replace_a_manifest_of_the_same_name() {
    let mut fixture =
        Fixture::start(|folder| fs::write(folder.join("a.yaml"), config_map("a", "1")).unwrap())
            .await;
    fs::create_dir(fixture.path(".new")).unwrap();
    fs::write(fixture.path(".new/b.yaml"), config_map("b", "1")).unwrap();
    fs::remove_file(fixture.path("a.yaml")).unwrap();
    fs::rename(fixture.path(".new"), fixture.path("a.yaml")).unwrap();
    fixture
        .until("what is in the folder", |fixture| {
            fixture.data("b") == Some("1")
        })
        .await;
    fixture
        .until("what was in the file to go", |fixture| {
            fixture.data("a").is_none()
        })
        .await;
    rename_into(&fixture.path("a.yaml/b.yaml"), &config_map("b", "2"));
    fixture
        .until("a change in it", |fixture| fixture.data("b") == Some("2"))
        .await;
}

#[tokio::test]
async fn half_rotated_pair_is_neither_served_nor_reported() {
    let mut fixture = Fixture::start(|folder| write_pair(&folder.join("shop"), &pem(1))).await;
    for serial in 2..5 {
        let new = pem(serial);
        rename_into(&fixture.path("shop/tls.crt"), &new.certificate);
        fixture.settle(&format!("half-{serial}")).await;
        assert_eq!(fixture.serial("shop"), format!("{:02x}", serial - 1));
        rename_into(&fixture.path("shop/tls.key"), &new.key);
        fixture.until_serial("shop", &format!("{serial:02x}")).await;
    }
}

#[tokio::test]
async fn lasting_mismatch_is_reported_and_old_pair_served() {
    let mut fixture = Fixture::start(|folder| write_pair(&folder.join("shop"), &pem(1))).await;
    rename_into(&fixture.path("shop/tls.key"), &pem(2).key);
    fixture
        .until("a diagnostic", |fixture| {
            fixture.reasons() == ["KeyMismatch"]
        })
        .await;
    assert_eq!(fixture.serial("shop"), "01");
    fs::remove_file(fixture.path("shop/tls.key")).unwrap();
    fixture
        .until("a diagnostic", |fixture| {
            fixture.reasons() == ["KeyMissing"]
        })
        .await;
    assert_eq!(fixture.serial("shop"), "01");
    write_pair(&fixture.path("shop"), &pem(3));
    fixture
        .until("the repair", |fixture| {
            fixture.serial("shop") == "03" && fixture.reasons().is_empty()
        })
        .await;
}

#[tokio::test]
async fn a_kind_that_is_not_read_is_reported_once() {
    let pod = |name: &str| format!("apiVersion: v1\nkind: LimitRange\nmetadata:\n  name: {name}\n");
    let mut fixture = Fixture::start(|folder| {
        fs::write(folder.join("a.yaml"), pod("a") + "---\n" + &pod("b")).unwrap();
        fs::write(folder.join("b.yaml"), pod("c")).unwrap();
    })
    .await;
    assert_eq!(fixture.reasons(), ["UnknownKind"]);
    fs::remove_file(fixture.path("a.yaml")).unwrap();
    let (gone, left) = (fixture.path("a.yaml"), fixture.path("b.yaml"));
    fixture
        .until("the other file", |fixture| {
            fixture
                .diagnostics
                .get(&left)
                .is_some_and(|it| it.len() == 1)
                && fixture.diagnostics[&gone].is_empty()
        })
        .await;
}

#[tokio::test]
async fn no_change_in_a_burst_is_lost() {
    let mut fixture = Fixture::start(|_| {}).await;
    for number in 0..500 {
        let name = format!("m{number}");
        fs::write(
            fixture.path(&format!("{name}.yaml")),
            config_map(&name, "1"),
        )
        .unwrap();
    }
    fixture
        .until("all files", |fixture| {
            (0..500).all(|number| fixture.data(&format!("m{number}")).is_some())
        })
        .await;
    assert!(fixture.reasons().is_empty());
}

#[test]
fn a_pair_read_while_volumes_are_swapped_is_never_mixed() {
    let folder = tempfile::tempdir().unwrap();
    let pems = [pem(1), pem(2)];
    swap_volume(folder.path(), 0, &pems[0]);
    let unit = file_group::FileGroup::of(&folder.path().join("tls.key")).unwrap();
    std::thread::scope(|scope| {
        let swaps = scope.spawn(|| {
            for (version, pem) in (1..200).zip(pems.iter().cycle().skip(1)) {
                swap_volume(folder.path(), version, pem);
            }
        });
        while !swaps.is_finished() {
            if let Ok(([certificate, key], _)) = read::read(&unit) {
                let whole = |pem: &Pem| {
                    *certificate == pem.certificate.as_bytes() && *key == pem.key.as_bytes()
                };
                assert!(pems.iter().any(whole));
            }
        }
    });
    assert!(read::read(&unit).is_ok());
}
