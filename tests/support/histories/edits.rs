//! Seeded histories of ordinary edits to two hosts of one namespace.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::{env, fmt};

use fastrand::Rng;

use super::certificates::{Ca, Certificate, Flaw, HOSTS, Key, LATE, Pool, Recipe, WILDCARD};
use super::damage::all_edits;

/// A history ends with the edit that reaches this number of steps.
const STEPS: usize = 10;

pub fn seeds(default_rounds: u64) -> Range<u64> {
    let number = |name| Some(env::var(name).ok()?.parse::<u64>().expect(name));
    let first = number("PORTCULLIS_SEED").unwrap_or(1);
    first..first + number("PORTCULLIS_ROUNDS").unwrap_or(default_rounds)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Secret(u32),
    Opaque(u32),
    /// The Secret that `default-ssl-certificate` names.
    Default,
    /// A certificate file. In a cluster, it is in a mounted folder.
    File(u32),
    /// The issuer's certificate, if the gateway requests one for this name.
    Issued(&'static str),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Secret(number) => write!(f, "tls-{number}"),
            Self::Opaque(number) => write!(f, "opaque-{number}"),
            Self::Default => write!(f, "default-tls"),
            Self::File(number) => write!(f, "file-{number}.pem"),
            Self::Issued(name) => write!(f, "issued:{name}"),
        }
    }
}

/// How one of [`HOSTS`] is configured.
#[derive(Clone, PartialEq)]
pub struct Site {
    /// A number in the name of the host's Ingress or listener. Hosts with the same number share an
    /// Ingress.
    pub object: u32,
    pub exists: bool,
    pub secrets: Vec<Source>,
}

#[derive(Clone)]
pub struct World {
    pub sites: [Site; 2],
    pub sources: BTreeMap<Source, Rc<Certificate>>,
    /// The root in each Secret's `ca.crt`. It can be left over from an earlier certificate.
    pub ca_crts: BTreeMap<Source, String>,
    /// The CA whose usual intermediate is in `accept-issuers`.
    pub accepted: Option<Ca>,
    /// The elapsed time, 0 or [`LATE`]. The minutes in between change no verdict.
    pub seconds: i64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Event {
    Start,
    Write,
    Delete,
    Refer,
    Rename,
    DeleteObject,
    Recreate,
    AcceptIssuer,
    /// Time passes beyond the grace period. All other steps together take less than that.
    Wait,
    Restart,
    /// All replicas are replaced. On one machine, the gateway stops and starts.
    Replace,
}

impl Event {
    pub fn is_edit(self) -> bool {
        !matches!(self, Self::Wait | Self::Restart | Self::Replace)
    }
}

pub struct Step {
    pub event: Event,
    pub words: String,
    /// The state after the step.
    pub world: World,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Issuer {
    /// The local CA, which has a certificate for each name immediately.
    LocalCa,
    /// ACME, whose orders take several steps and can have bad results.
    Acme,
}

/// The environment in which histories run, which limits their steps.
#[derive(Clone, Copy, PartialEq)]
pub enum Stage {
    /// The in-memory simulation. Only it has issuers, accepted issuers, a clock that jumps, and
    /// several writes at once.
    Memory,
    Folder,
    ApiServer,
}

#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub in_cluster: bool,
    pub is_strict: bool,
    /// Whether Secrets with a private certificate have its root in `ca.crt`.
    pub has_ca_crt: bool,
    pub issuer: Option<Issuer>,
}

pub struct History {
    pub seed: u64,
    pub setup: Setup,
    pub steps: Vec<Step>,
}

impl History {
    pub fn generate(seed: u64, stage: Stage, pool: &Pool) -> Self {
        let mut rng = Rng::with_seed(seed);
        let issuer = [None, None, Some(Issuer::LocalCa), Some(Issuer::Acme)][rng.usize(..4)];
        let setup = Setup {
            in_cluster: stage == Stage::ApiServer || stage == Stage::Memory && rng.bool(),
            is_strict: seed % 4 == 2,
            has_ca_crt: rng.bool(),
            issuer: issuer.filter(|_| stage == Stage::Memory),
        };
        let sites = [1, rng.u32(1..=2)].map(|object| Site {
            object,
            exists: true,
            secrets: Vec::new(),
        });
        let mut generator = Generator {
            ca: if rng.bool() { Ca::Public } else { Ca::Company },
            rng,
            pool,
            stage,
            setup,
            world: World {
                sites,
                sources: BTreeMap::new(),
                ca_crts: BTreeMap::new(),
                accepted: None,
                seconds: 0,
            },
            steps: Vec::new(),
            purposes: BTreeMap::new(),
            used: Vec::new(),
            last_number: 2,
        };

        generator.start();
        while generator.steps.len() < STEPS {
            generator.edit();
        }
        generator.interrupt();
        let steps = generator.steps;
        Self { seed, setup, steps }
    }
}

/// Indexes into [`HOSTS`].
type Hosts = &'static [usize];

/// One write of an edit.
enum Action {
    /// Writes a correct certificate.
    Issue(Source),
    /// Writes any certificate, good or bad.
    Renew(Source),
    Write(Source, Recipe),
    /// Restores the certificate that the source had before its current one.
    Restore(Source),
    Accept(Ca),
    /// The grace period ends, and short-lived certificates expire.
    Wait,
    Copy(Source, Source),
    Refer(Hosts, Vec<Source>),
    Delete(Source),
}

struct Generator<'a> {
    rng: Rng,
    pool: &'a Pool,
    stage: Stage,
    setup: Setup,
    /// The CA that the operator normally uses.
    ca: Ca,
    world: World,
    steps: Vec<Step>,
    /// The certificate that each source should have.
    purposes: BTreeMap<Source, Recipe>,
    used: Vec<Rc<Certificate>>,
    last_number: u32,
}

impl Generator<'_> {
    fn start(&mut self) {
        if self.setup.issuer == Some(Issuer::LocalCa) {
            for names in [&HOSTS[..1], &HOSTS[1..], &[WILDCARD]] {
                let source = self.plan(Source::Issued(names[0]), names, Key::Ecdsa);
                let ca = Ca::Partner;
                self.write(
                    source,
                    Recipe {
                        ca,
                        ..self.purposes[&source]
                    },
                );
            }
            self.steps.clear();
            self.record(
                Event::Start,
                "enable the local CA, with the root Partner".into(),
            );
        }

        for hosts in self.pick::<&[Hosts]>(&[&[&[0, 1]], &[&[0], &[1]]]) {
            for action in self.move_to_new_origin(hosts) {
                match action {
                    Action::Renew(source) => self.apply(Action::Issue(source)),
                    action => self.apply(action),
                }
            }
        }
        self.join_steps(0);
        self.steps[0].event = Event::Start;
    }

    fn edit(&mut self) {
        let hosts = self.pick::<Hosts>(&[&[0], &[0], &[1], &[0, 1]]);
        let secrets = self.world.sites[hosts[0]].secrets.clone();
        let source = self.source_of(hosts[0]);

        let mut actions = match (self.rng.u32(..28), source) {
            (0..6, Some(source)) => vec![Action::Renew(source)],
            (6, Some(source)) if !matches!(source, Source::Issued(_)) => {
                vec![Action::Delete(source)]
            }
            (7, Some(source @ (Source::Secret(_) | Source::Opaque(_) | Source::File(_)))) => {
                self.rename_source(source)
            }
            (8, Some(source @ (Source::Secret(_) | Source::Opaque(_) | Source::File(_)))) => {
                self.add_key_type(source)
            }
            (9 | 10, Some(source)) if self.users_of(source) == [0, 1] => self.split(source),
            (9 | 10, _) if secrets.len() > 1 => vec![Action::Refer(hosts, secrets[1..].into())],
            (11, _) => return self.rename_object(hosts),
            (12, _) => return self.recreate_object(hosts[0]),
            (13..16, _) => return self.interrupt(),
            (16..19, _) => return self.let_wildcard_stand_in(hosts[0]),
            (19..24, Some(source)) if !matches!(source, Source::Issued(_)) => {
                return self.change_ca(source);
            }
            _ => {
                let mut actions = self.move_to_new_origin(hosts);
                // Tools such as kustomize prune what is no longer used.
                if let Some(old) = source.filter(|old| !matches!(old, Source::Issued(_)))
                    && self.users_of(old).iter().all(|user| hosts.contains(user))
                    && self.rng.bool()
                {
                    actions.push(Action::Delete(old));
                }
                actions
            }
        };

        // Controllers write in any order, and some writes take a long time.
        if self.one_in(2) {
            self.rng.shuffle(&mut actions);
        }
        let first = self.steps.len();
        let is_at_once = self.stage == Stage::Memory && self.one_in(4);
        for action in actions {
            self.apply(action);
            if !is_at_once && self.one_in(6) {
                self.interrupt();
            }
        }
        if is_at_once {
            self.join_steps(first);
        }
    }

    /// Moves `hosts` to a new source. With both hosts, this merges their certificates.
    fn move_to_new_origin(&mut self, hosts: Hosts) -> Vec<Action> {
        let own = &HOSTS[hosts[0]..=hosts[hosts.len() - 1]];
        let names = self.pick(&[own, own, &[WILDCARD]]);
        let key = self.pick(&[Key::Ecdsa, Key::Ecdsa, Key::Ecdsa, Key::Rsa]);
        let other = self.world.sites[1 - hosts[0]].secrets.clone();
        let is_shared = |it: &Source| self.purposes[it].names == [WILDCARD];
        let can_share =
            other.first().is_some_and(is_shared) && other != self.world.sites[hosts[0]].secrets;

        let mut actions = Vec::new();
        let mut secrets = Vec::new();
        match (self.rng.u32(..8), self.setup.issuer) {
            (0, _) => actions.push(Action::Renew(self.plan(Source::Default, &[WILDCARD], key))),
            (1, _) if self.stage != Stage::ApiServer => {
                let file = Source::File(self.number());
                actions.push(Action::Renew(self.plan(file, names, key)));
            }
            (2 | 3, Some(Issuer::LocalCa)) => {}
            (2 | 3, Some(Issuer::Acme)) => {
                for name in own.chunks(1) {
                    let issued = self.plan(Source::Issued(name[0]), name, Key::Ecdsa);
                    actions.push(Action::Renew(issued));
                }
            }
            (4 | 5, _) if can_share => secrets = other,
            _ => {
                let secret = self.new_secret();
                secrets.push(self.plan(secret, names, key));
                actions.push(Action::Renew(secret));
            }
        }
        actions.push(Action::Refer(hosts, secrets));
        actions
    }

    /// Makes the host's own Secret missing or expired for a while, during which a wildcard covers
    /// the host.
    fn let_wildcard_stand_in(&mut self, host: usize) {
        let (own, other): (Hosts, Hosts) = [(&[0][..], &[1][..]), (&[1], &[0])][host];
        let key = self.pick(&[Key::Ecdsa, Key::Ecdsa, Key::Rsa]);
        let sources = [Source::Default, Source::Default, self.new_secret()];
        let wildcard = self.pick(&sources);
        self.plan(wildcard, &[WILDCARD], key);
        let ca = self.pick(&[Ca::Public, Ca::Public, Ca::Partner]);
        let mut actions = vec![self.issue_by(ca, wildcard)];
        if wildcard != Source::Default {
            actions.push(Action::Refer(other, vec![wildcard]));
        }

        let secret = self.new_secret();
        self.plan(secret, &HOSTS[host..=host], Key::Ecdsa);
        let refer = Action::Refer(own, vec![secret]);
        let short_lived = Recipe {
            flaw: Some(Flaw::ShortLived),
            ..self.purposes[&secret]
        };
        match self.rng.u32(..4) {
            0 => actions.extend([Action::Refer(own, Vec::new()), refer]),
            1 => actions.extend([Action::Write(secret, short_lived), refer, Action::Wait]),
            2 => actions.extend([
                Action::Write(secret, short_lived),
                refer,
                self.issue_by(Ca::SelfSigned, secret),
                Action::Wait,
            ]),
            _ => actions.extend([
                Action::Issue(secret),
                refer,
                Action::Delete(secret),
                Action::Wait,
            ]),
        }

        if self.one_in(3) {
            actions.push(Action::Renew(secret));
        } else if self.one_in(2) {
            actions.push(self.issue_by(Ca::SelfSigned, secret));
        }
        actions.push(self.issue_by(Ca::Company, secret));
        self.apply_in_order(actions);
    }

    /// Gives the source another CA, either on purpose or by a mistake that the operator undoes.
    fn change_ca(&mut self, source: Source) {
        let ca = self.pick(&[Ca::Public, Ca::Company, Ca::Partner]);
        let change = self.issue_by(ca, source);
        let actions = match self.rng.u32(..4) {
            0 if self.stage == Stage::Memory => vec![change, Action::Accept(ca)],
            1 if self.stage == Stage::Memory => {
                vec![Action::Accept(ca), change, Action::Restore(source)]
            }
            _ => vec![change, Action::Restore(source)],
        };
        self.apply_in_order(actions);
    }

    fn issue_by(&self, ca: Ca, source: Source) -> Action {
        let purpose = self.purposes[&source];
        Action::Write(source, Recipe { ca, ..purpose })
    }

    fn apply_in_order(&mut self, actions: Vec<Action>) {
        for action in actions {
            self.apply(action);
            if self.one_in(6) {
                self.interrupt();
            }
        }
    }

    /// Gives the hosts separate sources. The first host keeps `shared`.
    fn split(&mut self, shared: Source) -> Vec<Action> {
        let (own, key) = (self.new_secret(), self.purposes[&shared].key);
        self.plan(own, &HOSTS[1..], key);
        self.plan(shared, &HOSTS[..1], key);
        vec![
            Action::Refer(&[1], vec![own]),
            Action::Issue(shared),
            Action::Renew(own),
        ]
    }

    fn add_key_type(&mut self, first: Source) -> Vec<Action> {
        let Recipe { names, key, .. } = self.purposes[&first];
        let second = self.new_source_like(first);
        self.plan(second, names, other_key(key));

        let mut actions = vec![Action::Renew(second)];
        if !self.users_of(first).is_empty() {
            actions.push(Action::Refer(self.users_of(first), vec![first, second]));
        }
        actions
    }

    fn rename_source(&mut self, old: Source) -> Vec<Action> {
        let new = self.new_source_like(old);
        self.purposes.insert(new, self.purposes[&old]);

        let mut actions = vec![Action::Copy(old, new)];
        let users = self.users_of(old);
        if let Some(user) = users.first() {
            let secrets = self.world.sites[*user].secrets.iter();
            let renamed = secrets.map(|it| if *it == old { new } else { *it });
            actions.push(Action::Refer(users, renamed.collect()));
        }
        actions.push(Action::Delete(old));
        actions
    }

    fn rename_object(&mut self, hosts: Hosts) {
        let object = self.number();
        for host in hosts {
            self.world.sites[*host].object = object;
        }
        let words = format!("move {} to an object named web-{object}", names_of(hosts));
        self.record(Event::Rename, words);
    }

    fn recreate_object(&mut self, host: usize) {
        let object = self.world.sites[host].object;
        let set = |world: &mut World, exists| {
            for site in world.sites.iter_mut().filter(|site| site.object == object) {
                site.exists = exists;
            }
        };

        set(&mut self.world, false);
        self.record(Event::DeleteObject, format!("delete web-{object}"));
        match (self.rng.u32(..4), self.source_of(host)) {
            (0, _) => self.interrupt(),
            (1, Some(source)) => self.apply(Action::Renew(source)),
            _ => {}
        }
        set(&mut self.world, true);
        self.record(Event::Recreate, format!("create web-{object} again"));
    }

    fn interrupt(&mut self) {
        let is_short = |it: &Rc<Certificate>| it.recipe.flaw == Some(Flaw::ShortLived);
        let can_expire = self.stage == Stage::Memory && self.used.iter().any(is_short);
        let (event, words) = match self.rng.u32(..5) {
            0 => (Event::Restart, "restart"),
            1 | 2 => (Event::Replace, "replace all replicas"),
            3 if can_expire && self.world.seconds == 0 => {
                self.world.seconds = LATE;
                (Event::Wait, "wait until short-lived certificates expire")
            }
            _ => (Event::Wait, "wait beyond the grace period"),
        };
        self.record(event, words.into());
    }

    fn apply(&mut self, action: Action) {
        match action {
            Action::Issue(source) => self.write(source, self.purposes[&source]),
            Action::Renew(source) => {
                let recipe = self.renewal(source);
                self.write(source, recipe);
            }
            Action::Write(source, recipe) => self.write(source, recipe),
            Action::Restore(source) => {
                let current = self.world.sources.get(&source);
                let steps = self.steps.iter().rev();
                let mut versions = steps.filter_map(|step| step.world.sources.get(&source));
                if let Some(earlier) = versions.find(|it| Some(*it) != current).cloned() {
                    self.store(source, earlier, "restore");
                }
            }
            Action::Accept(ca) => {
                self.world.accepted = Some(ca);
                self.record(Event::AcceptIssuer, format!("accept the issuer {ca:?}"));
            }
            Action::Wait => {
                if self.stage == Stage::Memory {
                    self.world.seconds = LATE;
                }
                self.record(Event::Wait, "wait for hours".into());
            }
            Action::Copy(old, new) => match self.world.sources.get(&old).cloned() {
                Some(certificate) => self.store(new, certificate, "copy"),
                None => self.apply(Action::Renew(new)),
            },
            Action::Refer(hosts, secrets) => {
                if hosts
                    .iter()
                    .all(|host| self.world.sites[*host].secrets == secrets)
                {
                    return;
                }
                for host in hosts {
                    self.world.sites[*host].secrets.clone_from(&secrets);
                }
                let secrets: Vec<_> = secrets.iter().map(Source::to_string).collect();
                let words = format!("let {} refer to {secrets:?}", names_of(hosts));
                self.record(Event::Refer, words);
            }
            Action::Delete(source) => {
                self.world.ca_crts.remove(&source);
                if self.world.sources.remove(&source).is_some() {
                    self.record(Event::Delete, format!("delete {source}"));
                }
            }
        }
    }

    fn renewal(&mut self, source: Source) -> Recipe {
        let mut recipe = self.purposes[&source];
        // An issuer checks the name and key of its results, and a folder checks a file's key.
        let is_issued = matches!(source, Source::Issued(_));
        let is_secret = !is_issued && !matches!(source, Source::File(_));

        match self.rng.u32(..22) {
            0..5 => {
                let edits: Vec<_> = all_edits().collect();
                let (edit, position) = self.pick(&edits);
                recipe.flaw = Some(Flaw::Damage(edit, position));
                recipe.key = Key::Ecdsa;
                // A damaged leaf has one name.
                if recipe.names.len() > 1 {
                    recipe.names = &[WILDCARD];
                }
            }
            5 => recipe.ca = Ca::Staging,
            6 if !is_issued => recipe.ca = Ca::SelfSigned,
            7 | 8 => recipe.ca = self.pick(&[Ca::Public, Ca::Company, Ca::Partner]),
            9 if !is_issued => recipe.names = &["other.example"],
            10 if is_secret => recipe.flaw = Some(Flaw::WrongKey),
            11 => recipe.key = other_key(recipe.key),
            12 if !is_issued => recipe.flaw = Some(Flaw::WithoutChain),
            13 if !is_issued => recipe.flaw = Some(Flaw::ShortLived),
            14 | 15 if !is_issued => recipe.flaw = Some(Flaw::OldBundle),
            16 => recipe.flaw = Some(Flaw::CrossSigned),
            _ => {}
        }
        recipe
    }

    fn write(&mut self, source: Source, recipe: Recipe) {
        let certificate = self.pool.get(recipe, &self.used);
        self.used.push(certificate.clone());
        self.store(source, certificate, "write");
    }

    fn store(&mut self, source: Source, certificate: Rc<Certificate>, verb: &str) {
        let mut words = format!("{verb} {certificate} to {source}");
        let needs_ca_crt = self.setup.has_ca_crt
            && !matches!(source, Source::File(_) | Source::Issued(_))
            && !matches!(certificate.recipe.ca, Ca::Public | Ca::Staging);

        // `kubectl create secret tls … | kubectl apply` does not touch `ca.crt`.
        if self.world.ca_crts.contains_key(&source) && self.one_in(2) {
            words += ", and leave its ca.crt";
        } else if needs_ca_crt {
            let root_pem = certificate.root_pem.clone();
            self.world.ca_crts.insert(source, root_pem);
        } else {
            self.world.ca_crts.remove(&source);
        }

        self.world.sources.insert(source, certificate);
        self.record(Event::Write, words);
    }

    fn record(&mut self, event: Event, words: String) {
        let world = self.world.clone();
        self.steps.push(Step {
            event,
            words,
            world,
        });
    }

    /// Merges the steps from `first` on into one.
    fn join_steps(&mut self, first: usize) {
        let steps = self.steps.split_off(first);
        let words: Vec<_> = steps.iter().map(|step| &*step.words).collect();
        if let Some(last) = steps.last() {
            self.record(last.event, words.join(";\n      "));
        }
    }

    fn plan(&mut self, source: Source, names: &'static [&'static str], key: Key) -> Source {
        let (ca, flaw) = (self.ca, None);
        self.purposes.insert(
            source,
            Recipe {
                names,
                ca,
                key,
                flaw,
            },
        );
        source
    }

    /// Returns one of the sources that are meant for the host. It may be missing.
    fn source_of(&mut self, host: usize) -> Option<Source> {
        let mut sources = self.world.sites[host].secrets.clone();
        if sources.is_empty() {
            for (source, Recipe { names, .. }) in &self.purposes {
                let is_common = match source {
                    Source::Secret(_) | Source::Opaque(_) => false,
                    Source::Issued(_) => self.setup.issuer == Some(Issuer::Acme),
                    Source::Default | Source::File(_) => true,
                };
                if is_common && (names.contains(&HOSTS[host]) || *names == [WILDCARD]) {
                    sources.push(*source);
                }
            }
        }
        self.rng.choice(sources)
    }

    fn users_of(&self, source: Source) -> Hosts {
        match self
            .world
            .sites
            .each_ref()
            .map(|site| site.secrets.contains(&source))
        {
            [true, true] => &[0, 1],
            [true, false] => &[0],
            [false, true] => &[1],
            [false, false] => &[],
        }
    }

    fn new_source_like(&mut self, source: Source) -> Source {
        match source {
            Source::File(_) => Source::File(self.number()),
            _ => self.new_secret(),
        }
    }

    fn new_secret(&mut self) -> Source {
        let number = self.number();
        self.pick(&[
            Source::Secret(number),
            Source::Secret(number),
            Source::Opaque(number),
        ])
    }

    fn number(&mut self) -> u32 {
        self.last_number += 1;
        self.last_number
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())]
    }

    fn one_in(&mut self, number: u32) -> bool {
        self.rng.u32(..number) == 0
    }
}

fn other_key(key: Key) -> Key {
    match key {
        Key::Ecdsa => Key::Rsa,
        Key::Rsa => Key::Ecdsa,
    }
}

fn names_of(hosts: Hosts) -> String {
    HOSTS[hosts[0]..=hosts[hosts.len() - 1]].join(" and ")
}
