//! An operator who renews, moves, revokes and restores as the manual says, and sometimes makes a
//! mistake that the CA must refuse.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use portcullis_base::names::object::ObjectName;
use portcullis_base::pem;
use time::OffsetDateTime;

use super::workloads::{ACCOUNTS, SETTLE};
use super::{DAY, STEP, World, options};
use crate::certificate::ParsedCertificate;
use crate::fixtures::{TestCa, ca_params, revocation_list_at};
use crate::roots::{self, rollover};
use crate::store::{CaStore, RawSecret};

/// Each must occur in the default seeds.
pub const KINDS: [&str; 11] = [
    "RenewSigner",
    "RenewRoot",
    "SignUnderNewRoot { keeps_key: true }",
    "SignUnderNewRoot { keeps_key: false }",
    "DropOldRoots",
    "RevokeLeaf",
    "RevokeSigner",
    "RotateKey",
    "SkipDistribution",
    "loses",
    "restores an earlier",
];

#[derive(Clone, Copy, Debug)]
enum Step {
    RenewSigner {
        keeps_key: bool,
    },
    /// With the same key, and without the old certificate.
    RenewRoot,
    AddNewRoot,
    SignUnderNewRoot {
        keeps_key: bool,
    },
    DropOldRoots,
    RevokeLeaf,
    RevokeSigner,
    Rotate,
    RotateKey,
    /// A signer under a root that no workload has yet.
    SkipDistribution {
        has_old_roots: bool,
    },
    /// Writes what the operator intends.
    Apply,
}

/// The two Secrets of the CA.
type Backup = Vec<RawSecret>;

pub struct Operator {
    /// `None` while the root is self-signed.
    signer: Option<TestCa>,
    root: TestCa,
    next_root: Option<TestCa>,
    roots: Vec<ParsedCertificate>,
    /// By serial number.
    pub revoked: BTreeMap<String, OffsetDateTime>,
    steps: VecDeque<Step>,
    not_before: OffsetDateTime,
    /// From before the last step, while its key is trusted.
    earlier: Option<Backup>,
    lost: Option<Backup>,
}

impl Operator {
    pub fn new(world: &mut World, is_plugged: bool) -> Self {
        let root = certify(None, None, "root 0", world.now);
        let mut this = Self {
            signer: is_plugged.then(|| certify(Some(&root), None, "mesh 0", world.now)),
            roots: vec![root.signer().clone()],
            root,
            next_root: None,
            revoked: BTreeMap::new(),
            steps: VecDeque::new(),
            not_before: world.now + STEP,
            earlier: None,
            lost: None,
        };
        this.apply(world);
        this
    }

    pub async fn act(&mut self, world: &mut World) {
        if let Some(backup) = self.lost.take() {
            return self.restore(world, backup);
        }
        if world.now < self.not_before {
            return;
        }
        if self.steps.is_empty() {
            self.steps = self.choose(world).into();
        }
        let Some(step) = self.steps.pop_front() else {
            return;
        };
        world.note(format!("{step:?}"));
        let before = backup(world);
        let keeps_backup = self.take(step, world).await;
        if !matches!(step, Step::Apply) {
            self.earlier = keeps_backup.then_some(before);
        }
        let is_mistake = matches!(step, Step::SkipDistribution { .. });
        self.not_before = world.now + if is_mistake { STEP } else { SETTLE };
        if !is_mistake && world.rng.u8(..4) == 0 {
            // The step takes effect first.
            for _ in 0..4 {
                world.run_replicas().await;
            }
            self.lose(world);
        }
    }

    fn choose(&self, world: &mut World) -> Vec<Step> {
        let (keeps_key, left) = (world.rng.bool(), |ca: &TestCa| {
            (ca.signer().not_after - world.now).whole_days()
        });
        let moves = vec![
            Step::AddNewRoot,
            Step::SignUnderNewRoot { keeps_key },
            Step::DropOldRoots,
        ];
        let mistake = vec![
            Step::SkipDistribution {
                has_old_roots: keeps_key,
            },
            Step::Apply,
        ];
        match (&self.signer, world.rng.u8(..8)) {
            (None, 0) => moves,
            (None, 1 | 2) => mistake,
            (None, 3 | 4) => vec![Step::Rotate],
            (None, _) => vec![Step::RotateKey; 3],
            (Some(_), _) if left(&self.root) < 330 => vec![Step::RenewRoot],
            (Some(signer), _) if left(signer) < 230 => vec![Step::RenewSigner { keeps_key }],
            (Some(_), 0 | 1) => moves,
            (Some(_), 2) => mistake,
            (Some(_), 3) => vec![Step::RenewRoot],
            (Some(_), 4) => vec![Step::RevokeSigner],
            (Some(_), 5 | 6) => vec![Step::RevokeLeaf],
            (Some(_), _) => vec![Step::RenewSigner { keeps_key }],
        }
    }

    /// Returns whether a backup from before the step still has a trusted key.
    async fn take(&mut self, step: Step, world: &mut World) -> bool {
        let (now, root_options) = (world.now, options().root);
        let name = format!("mesh {}", world.events.len());
        let successor = |root: &TestCa, old: Option<&TestCa>, keeps_key: bool| match old
            .filter(|_| keeps_key)
        {
            Some(old) => certify(Some(root), Some(old), &common_name(old), now),
            None => certify(Some(root), None, &name, now),
        };
        match step {
            Step::RenewSigner { keeps_key } => {
                self.signer = Some(successor(&self.root, self.signer.as_ref(), keeps_key))
            }
            Step::RenewRoot => {
                self.root = certify(None, Some(&self.root), &common_name(&self.root), now);
                self.roots = vec![self.root.signer().clone()];
                self.signer = Some(successor(&self.root, None, false));
            }
            Step::AddNewRoot => {
                let next = self
                    .next_root
                    .insert(certify(None, None, &format!("root of {name}"), now))
                    .signer()
                    .clone();
                if self.signer.is_none() {
                    let mut secret = world
                        .store
                        .secret(&root_options.secret_name())
                        .await
                        .unwrap()
                        .unwrap();
                    self.roots =
                        ParsedCertificate::from_pem(secret.bytes("root-cert.pem")).unwrap();
                    let roots = self
                        .roots
                        .iter()
                        .chain([&next])
                        .map(ParsedCertificate::to_pem)
                        .collect::<String>();
                    secret.data.insert("root-cert.pem".into(), roots.into());
                    world.store.write_secret(&secret).await.unwrap();
                }
                self.roots.push(next);
            }
            Step::SignUnderNewRoot { keeps_key } => {
                self.root = self.next_root.take().unwrap();
                self.signer = Some(successor(&self.root, self.signer.as_ref(), keeps_key));
            }
            Step::DropOldRoots => self.roots = vec![self.root.signer().clone()],
            Step::RevokeLeaf => {
                let name = ObjectName::new(
                    "shop",
                    format!("istio.{}", world.rng.choice(ACCOUNTS).unwrap()),
                );
                let secret = world.store.secret(&name).await.unwrap().unwrap();
                self.revoked.insert(
                    ParsedCertificate::first_from_pem(secret.bytes("cert-chain.pem"))
                        .unwrap()
                        .serial,
                    now,
                );
            }
            Step::RevokeSigner => {
                let old = self
                    .signer
                    .replace(successor(&self.root, None, false))
                    .unwrap();
                self.revoked.insert(old.signer().serial.clone(), now);
            }
            Step::Rotate => drop(
                roots::rotate(&world.store, &root_options, now)
                    .await
                    .unwrap(),
            ),
            Step::RotateKey => {
                let next = rollover::advance(
                    &world.store,
                    &root_options,
                    &options().maps,
                    SETTLE,
                    false,
                    now,
                )
                .await;
                return next.unwrap().rollover.since().is_some();
            }
            Step::SkipDistribution { has_old_roots } => {
                let root = certify(None, None, "unknown", now);
                let old = self.roots.iter().filter(|_| has_old_roots);
                plug(
                    world,
                    &successor(&root, None, false),
                    old.chain([root.signer()]),
                    String::new(),
                );
                return false;
            }
            Step::Apply => {}
        }
        self.apply(world);
        !matches!(step, Step::DropOldRoots | Step::RevokeSigner)
    }

    fn apply(&mut self, world: &mut World) {
        let Some(signer) = &self.signer else {
            world
                .store
                .contents()
                .secrets
                .remove(&ObjectName::new("istio-system", "cacerts"));
            return;
        };
        let serials: Vec<_> = self.revoked.keys().map(String::as_str).collect();
        let lists = [&self.root, signer]
            .map(|it| pem::encode("X509 CRL", &revocation_list_at(it, &serials, world.now)));
        plug(world, signer, self.roots.iter(), lists.concat());
    }

    /// Often together with the replicas.
    fn lose(&mut self, world: &mut World) {
        world.note("loses the Secrets of the CA");
        self.lost = Some(backup(world));
        world
            .store
            .contents()
            .secrets
            .retain(|name, _| &*name.namespace != "istio-system");
        for replica in &mut world.replicas {
            replica.take_if(|_| world.rng.u8(..4) > 0);
        }
    }

    fn restore(&mut self, world: &mut World, latest: Backup) {
        let earlier = self.earlier.take().filter(|_| world.rng.bool());
        world.note(if earlier.is_some() {
            "restores an earlier backup"
        } else {
            "restores the latest backup"
        });
        self.not_before = world.now + SETTLE;
        if earlier.is_some() {
            self.steps.push_front(Step::Apply);
            // The manual has the operator start the replacement of the key again.
            self.steps.retain(|step| !matches!(step, Step::RotateKey));
        }
        earlier
            .unwrap_or(latest)
            .into_iter()
            .for_each(|secret| put(world, secret));
    }
}

fn backup(world: &World) -> Backup {
    world
        .store
        .contents()
        .secrets
        .values()
        .filter(|it| &*it.name.namespace == "istio-system")
        .cloned()
        .collect()
}

fn plug<'a>(
    world: &mut World,
    signer: &TestCa,
    roots: impl Iterator<Item = &'a ParsedCertificate>,
    lists: String,
) {
    let mut secret = RawSecret::new(ObjectName::new("istio-system", "cacerts"), "Opaque");
    let files = [
        ("ca-cert.pem", signer.signer().to_pem()),
        ("cert-chain.pem", signer.signer().to_pem()),
        ("ca-key.pem", signer.key.serialize_pem()),
        (
            "root-cert.pem",
            roots.map(ParsedCertificate::to_pem).collect(),
        ),
        ("ca-crl.pem", lists),
    ];
    secret.data = files
        .into_iter()
        .filter(|(_, text)| !text.is_empty())
        .map(|(name, text)| (name.into(), text.into()))
        .collect();
    put(world, secret);
}

/// As `kubectl apply` does.
fn put(world: &mut World, secret: RawSecret) {
    let version = Some(crate::store::ResourceVersion(format!(
        "applied {}",
        world.rng.u64(..)
    )));
    world
        .store
        .contents()
        .secrets
        .insert(secret.name.clone(), RawSecret { version, ..secret });
}

fn common_name(ca: &TestCa) -> String {
    ca.signer()
        .subject_text
        .trim_start_matches("CN=")
        .to_owned()
}

/// A root for 700 days, or a certificate of `issuer` for 400. It has the key of `previous`, if
/// there is one.
fn certify(
    issuer: Option<&TestCa>,
    previous: Option<&TestCa>,
    name: &str,
    now: OffsetDateTime,
) -> TestCa {
    let mut params = ca_params(name);
    params.key_usages.push(rcgen::KeyUsagePurpose::CrlSign);
    params.serial_number = Some((fastrand::u64(..) >> 2 | 1 << 62).into());
    (params.not_before, params.not_after) = (
        now - DAY,
        now + if issuer.is_some() { 400 } else { 700 } * DAY,
    );
    let key = previous.map_or_else(
        || Arc::new(rcgen::KeyPair::generate().unwrap()),
        |it| it.key.clone(),
    );
    TestCa::with_key(issuer, params, key)
}
