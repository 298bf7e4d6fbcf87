//! The property that must hold after each step of a history:
//!
//! - A client that verified a name before still does, with the exceptions in [`Name::may_lose`].
//! - A self-signed certificate never follows a CA's while another one covers the name.
//! - A good renewal is served, and so is an intended change.
//! - No fix is held: see [`Name::find_blocked_repair`].
//! - Clients get the same verdicts from an Ingress and from a listener.

mod name;

use std::fmt::Write;
use std::rc::Rc;

use self::name::Name;
use super::certificates::{Ca, Certificate, Flaw, HOSTS, Key, Pool, Served, WILDCARD};
use super::damage::{Edit, Position};
use super::edits::{Event, History, Source};
use super::objects::Form;

/// The only key type of each client. The last one supports both.
pub const CLIENTS: [Option<Key>; 3] = [Some(Key::Ecdsa), Some(Key::Rsa), None];

/// The served certificates, indexed by host and client. `None` is a failed handshake, or the
/// generated certificate.
pub type Handshakes = [[Option<Served>; 3]; 2];

/// A history in one form, as far as it has run.
pub struct Run<'a> {
    pub pool: &'a Pool,
    pub history: &'a History,
    pub form: Form,
    /// One entry for each step.
    pub seen: Vec<Handshakes>,
}

pub struct Violation {
    pub kind: String,
    /// The seed, and a description of the steps.
    pub case: String,
}

impl Run<'_> {
    /// Checks the last step. `ingresses` is the same history in that form.
    pub fn check(&self, ingresses: Option<&Self>) -> Result<(), Violation> {
        let step = self.seen.len() - 1;
        for (host, hostname) in HOSTS.iter().enumerate() {
            let name = Name {
                run: self,
                host,
                step,
            };
            if !name.exists() {
                continue;
            }

            let found = name.find_loss().or_else(|| name.find_blocked_repair());
            let found = found.or_else(|| name.find_placeholder());
            let found = found.or_else(|| name.find_needless_hold());
            let found = found.or_else(|| name.find_difference(ingresses?));
            if let Some((kind, detail)) = found {
                return Err(Violation {
                    kind: format!("{:?}: {kind} at {:?}", self.form, name.event()),
                    case: format!("{}{hostname}: {detail}\n", self.describe(host)),
                });
            }
        }
        Ok(())
    }

    fn describe(&self, host: usize) -> String {
        let History { seed, setup, steps } = self.history;
        let mut text =
            format!("To repeat: PORTCULLIS_SEED={seed} PORTCULLIS_ROUNDS=1\n{setup:?}\n");
        for (number, (step, seen)) in steps.iter().zip(&self.seen).enumerate() {
            let seen = summary(&seen[host]);
            let _ = writeln!(text, "{number:4}. {}\n          => {seen}", step.words);
        }
        text
    }
}

fn summary(clients: &[Option<Served>; 3]) -> String {
    let [ecdsa, rsa, both] = clients.each_ref().map(|served| match served {
        Some(it) if it.verifies => format!("#{}", it.certificate.number),
        Some(it) => format!("#{} rejected", it.certificate.number),
        None => "nothing".into(),
    });
    format!("ECDSA clients get {ecdsa}, RSA clients {rsa}, others {both}")
}

/// Whether only the root shows that the chain is broken. To a gateway that lacks the root, it is a
/// good chain from another CA.
fn only_root_shows_flaw(certificate: &Certificate) -> bool {
    matches!(
        certificate.recipe.flaw,
        Some(
            Flaw::WithoutChain
                | Flaw::Damage(Edit::LeftOut, _)
                | Flaw::Damage(Edit::BadSignature, Position::Upper)
        )
    )
}

/// Whether the gateway considers the certificate a working one, once it is served as a first
/// certificate.
fn seems_to_work(certificate: &Certificate) -> bool {
    only_root_shows_flaw(certificate) || certificate.recipe.flaw == Some(Flaw::OldBundle)
}

fn loses_public_trust(old: &Certificate, new: &Certificate) -> bool {
    old.recipe.ca == Ca::Public && new.recipe.ca != Ca::Public
}

/// A kind of violation, and its details.
type Found = Option<(String, String)>;

impl<'a> Name<'a> {
    fn find_loss(self) -> Found {
        let before = self.before()?;
        for client in 0..CLIENTS.len() {
            let Some(old) = before.verified(client) else {
                continue;
            };
            let is_kept = self
                .verified(client)
                .is_some_and(|new| new.has_root_of(old));
            if !is_kept && !self.may_lose(before, client, old) {
                let origin = match before.origin(old).0 {
                    Source::Secret(_) | Source::Opaque(_) => "a Secret",
                    Source::Default => "the default Secret",
                    Source::File(_) => "a file",
                    Source::Issued(_) => "an issuer",
                };
                let kind = format!("clients lose a certificate from {origin}");
                return Some((kind, format!("clients verified {old}, and now fail")));
            }
        }
        None
    }

    /// Whether a client that verified `old` is allowed to fail now.
    fn may_lose(self, before: Self, client: usize, old: &Certificate) -> bool {
        let is_replaced = self
            .served(client)
            .is_some_and(|new| self.may_replace(old, new));
        self.has_expired(old)
            || is_replaced
            || self.is_withdrawn(before, old)
            || CLIENTS[client].is_some() && self.may_lose_key_type(before, 1 - client, old)
    }

    /// Whether `new` is an intended change of the root, or looks like one.
    fn may_replace(self, old: &Certificate, new: &Served) -> bool {
        let Served {
            certificate,
            verifies,
        } = new;
        if self.is_repair(old, new) {
            return true;
        }

        // Clients with another key type got it as their first certificate.
        let was_served = self
            .before()
            .is_some_and(|it| it.clients().iter().flatten().any(|it| it == new));
        if was_served && seems_to_work(certificate) {
            return true;
        }

        let (from, to) = (old.recipe.ca, certificate.recipe.ca);
        if from == Ca::Public {
            return false;
        }
        if to == Ca::Public && *verifies {
            return true;
        }

        let names_old_root = self.has_in_ca_crt(certificate, old);
        if names_old_root && !certificate.has_root_of(old) && from != Ca::SelfSigned {
            return false;
        }
        if self.is_strict_for(old) {
            // Only the root's key could show that its signature is forged.
            let forged = Some(Flaw::Damage(Edit::BadSignature, Position::Upper));
            return certificate.recipe.flaw == forged && !names_old_root;
        }

        // A self-signed certificate is a placeholder, whose clients fail with any other
        // certificate.
        let replaces_placeholder = from == Ca::SelfSigned && to != Ca::SelfSigned;
        let looks_like_accident = from != Ca::SelfSigned
            && (to == Ca::SelfSigned || !*verifies && certificate.chain.len() == 1);
        !looks_like_accident
            && (*verifies
                || (only_root_shows_flaw(certificate) && !names_old_root || replaces_placeholder)
                    && certificate.covers(HOSTS[self.host]))
    }

    /// Finds a self-signed certificate that has gone live when its predecessor expired, although
    /// the default certificate works for the name.
    fn find_placeholder(self) -> Found {
        let (old, new) = (self.before()?.verified(2)?, self.verified(2)?);
        let default = self.world().sources.get(&Source::Default)?;
        let is_needless = self.run.form == Form::Ingresses
            && self.event() == Event::Wait
            && old.recipe.ca != Ca::SelfSigned
            && new.recipe.ca == Ca::SelfSigned
            && default.recipe.ca == Ca::Public
            && self.would_work(default);
        is_needless.then(|| {
            let detail = format!("clients get {new} instead of {default}");
            ("a placeholder goes live".into(), detail)
        })
    }

    /// Whether `new` may have another CA and key type than `old`, whatever the settings are.
    fn is_repair(self, old: &Certificate, new: &Served) -> bool {
        let looks_good = new.verifies || only_root_shows_flaw(&new.certificate);
        new.verifies && self.is_accepted(&new.certificate)
            || self.is_rollback(new) && !loses_public_trust(old, &new.certificate)
            || looks_good
                && self.may_replace_stand_in(old, &new.certificate)
                && !self.needs_consent_after_stand_in(old, &new.certificate)
    }

    /// Whether `new`, the name's own certificate, must not replace the stand-in `old`.
    fn needs_consent_after_stand_in(self, old: &Certificate, new: &Certificate) -> bool {
        if new.recipe.ca == Ca::SelfSigned {
            return old.recipe.ca != Ca::SelfSigned;
        }

        let (home, _) = self.origin(new);
        let had_public = |past: Self| {
            let own = past.verified(2).filter(|it| past.has(home, it));
            past.exists() && own.is_some_and(|own| own.recipe.ca == Ca::Public)
        };
        loses_public_trust(old, new) && self.remembered_past().any(had_public)
    }

    /// Whether `offer` may be held because its source has had a public certificate.
    fn may_have_been_public(self, offer: &Certificate) -> bool {
        let (home, _) = self.origin(offer);
        let mut versions = self.past().filter_map(|it| it.world().sources.get(&home));
        versions.any(|version| version.recipe.ca == Ca::Public)
    }

    /// Whether the `ca.crt` alongside `offer` has the root of `old`.
    fn has_in_ca_crt(self, offer: &Certificate, old: &Certificate) -> bool {
        let (home, last_used) = self.origin(offer);
        last_used.world().ca_crts.get(&home) == Some(&old.root_pem)
    }

    fn is_accepted(self, certificate: &Certificate) -> bool {
        // A damaged chain has its own intermediates.
        self.world().accepted == Some(certificate.recipe.ca)
            && !matches!(certificate.recipe.flaw, Some(Flaw::Damage(..)))
    }

    /// Whether a host has served `new` before, so that this is a rollback. The names under a
    /// wildcard share its rollback history.
    fn is_rollback(self, new: &Served) -> bool {
        let was_left = self.run.seen[..=self.step].windows(2).any(|steps| {
            let mut clients = steps[0].iter().flatten().zip(steps[1].iter().flatten());
            clients.any(|(had, has)| had.as_ref() == Some(new) && had != has)
        });
        new.certificate.recipe.ca != Ca::SelfSigned
            && (new.verifies || seems_to_work(&new.certificate))
            && was_left
    }

    /// Whether `new` is the name's own certificate, and `old` was served while that was not usable.
    fn may_replace_stand_in(self, old: &Certificate, new: &Certificate) -> bool {
        let gets_old = |name: &Self| (0..CLIENTS.len()).any(|it| name.verified(it) == Some(old));
        let past = self.past().skip(1).filter(|it| it.exists());
        self.intended().contains(&self.origin(new).0)
            && !self.intended().contains(&self.origin(old).0)
            && self.is_borrowed(old)
            && past.take_while(gets_old).any(Self::lacks_working_offer)
    }

    /// Whether `certificate` is a file, the default certificate or the other host's wildcard.
    fn is_borrowed(self, certificate: &Certificate) -> bool {
        match self.origin(certificate).0 {
            Source::File(_) | Source::Default => true,
            Source::Issued(_) => false,
            home => {
                certificate.recipe.names == [WILDCARD]
                    && self.world().sites[1 - self.host].secrets.contains(&home)
            }
        }
    }

    fn lacks_working_offer(self) -> bool {
        let works = |source: &Source| {
            let offer = self.world().sources.get(source);
            offer.is_some_and(|offer| offer.recipe.ca != Ca::SelfSigned && self.would_work(offer))
        };
        !self.intended().iter().all(works)
    }

    fn would_work(self, offer: &Certificate) -> bool {
        let pool = self.run.pool;
        pool.accepts(offer, HOSTS[self.host], self.world().seconds)
    }

    /// Finds a fix that the gate blocks. A working configured certificate must be served if it ends
    /// a stand-in, has worked before, or is from the accepted issuer. That applies to shared
    /// wildcards and fallbacks too, and with `strict-renewals`.
    fn find_blocked_repair(self) -> Found {
        let ([source], [offer]) = (&self.intended()[..], &self.configured_certificates()[..])
        else {
            return None;
        };
        let client = offer.recipe.key as usize;
        if self.verified(client) == Some(offer) || !self.would_work(offer) {
            return None;
        }

        // A listener prefers its first reference, and a deleted file has its grace period.
        let current = self.verified(2)?;
        if self.has_earlier_reference()
            || self.secrets().is_empty() && self.origin(current).0 != *source
        {
            return None;
        }

        let keeps_trust = !loses_public_trust(current, offer);
        let kind = if self.before()?.has_stand_in()
            && offer.recipe.ca != Ca::SelfSigned
            && (keeps_trust || !self.may_have_been_public(offer))
        {
            "a stand-in holds back the name's own certificate"
        } else if self.has_left(offer, client) && keeps_trust {
            "the way back is held"
        } else if self.is_accepted(offer) && current.recipe.key == offer.recipe.key {
            "an accepted issuer is held"
        } else {
            return None;
        };
        Some((kind.into(), format!("clients do not get {offer}")))
    }

    /// Whether clients have been getting a borrowed certificate since the name's Secret went
    /// missing or expired.
    fn has_stand_in(self) -> bool {
        let ([secret], Some(served)) = (self.secrets(), self.verified(2)) else {
            return false;
        };

        // A certificate that the name has referred to is its predecessor.
        let (home, _) = self.origin(served);
        let was_chosen = self.past().any(|it| it.secrets().contains(&home));
        if was_chosen || self.has_earlier_reference() || !self.is_borrowed(served) {
            return false;
        }

        // In strict mode, a certificate stays as the predecessor for the key type that the Secret
        // lacks.
        let is_own = |it: &Served| self.has(*secret, &it.certificate);
        if self.is_strict_for(served) && self.clients().iter().flatten().any(is_own) {
            return false;
        }

        // If a certificate expires while it is held, the move to its CA still needs the operator's
        // acceptance.
        let was_served = |own| self.past().any(|it| it.verified(2) == Some(own));
        let own = self.world().sources.get(secret);
        own.is_none_or(|own| self.has_expired(own) && was_served(&**own))
            || self.before().is_some_and(Self::has_stand_in)
    }

    /// Whether a shared listener lists the other host's Secret first, and that Secret covers the
    /// name.
    fn has_earlier_reference(self) -> bool {
        self.run.form == Form::WildcardListener && self.host == 1 && self.has_competing_secret()
    }

    /// Whether `client` went from `offer` to another CA, and the gateway must remember that.
    fn has_left(self, offer: &Certificate, client: usize) -> bool {
        let is_change = |after: Self| {
            let before = after.past().nth(1).filter(|it| it.exists());
            after.exists()
                && after.event().is_edit()
                && before.is_some_and(|it| it.verified(client) == Some(offer))
                && after
                    .verified(client)
                    .is_some_and(|it| !it.has_root_of(offer))
        };
        offer.recipe.ca != Ca::SelfSigned && self.remembered_past().any(is_change)
    }

    /// Returns the steps that the gateway can know about. Replicas do not share their memory.
    fn remembered_past(self) -> impl Iterator<Item = Self> {
        let in_cluster = self.run.history.setup.in_cluster;
        self.past()
            .take_while(move |it| !in_cluster || it.event() != Event::Replace)
    }

    fn has_expired(self, certificate: &Certificate) -> bool {
        certificate.recipe.flaw == Some(Flaw::ShortLived) && self.world().seconds > 0
    }

    /// Whether the name has changed to the `other` client's key type on purpose.
    fn may_lose_key_type(self, before: Self, other: usize, old: &Certificate) -> bool {
        // The name had only the other key type, and the handshake fell back to a wider certificate.
        if before.gets_wider_for_key_type(1 - other) {
            return true;
        }

        if self
            .served(other)
            .is_some_and(|new| self.is_repair(old, new))
        {
            return true;
        }

        let has_successor = self.served(other).is_some_and(|new| {
            new.verifies && new.certificate.has_root_of(old) || self.may_replace(old, new)
        });
        let is_referenced = !self.secrets().is_empty() && self.is_offered(old.recipe.key);
        let is_withdrawn = !self.world().sources.contains_key(&before.origin(old).0);
        let is_placeholder = old.recipe.ca == Ca::SelfSigned;
        has_successor
            && (is_withdrawn && self.event() == Event::Wait
                || is_placeholder
                || !self.is_strict_for(old) && !is_referenced)
    }

    /// Whether `client` gets a wildcard or the default certificate, and other clients do not.
    fn gets_wider_for_key_type(self, client: usize) -> bool {
        let (Some(own), Some(preferred)) = (self.served(client), self.served(2)) else {
            return false;
        };
        let (home, _) = self.origin(&own.certificate);
        own.certificate != preferred.certificate && !self.secrets().contains(&home)
    }

    /// Whether the key of `old` may be removed with its Secret or file, or with the replicas.
    fn is_withdrawn(self, before: Self, old: &Certificate) -> bool {
        let History { setup, steps, .. } = self.run.history;
        let (home, last_used) = before.origin(old);
        let is_file = matches!(home, Source::File(_));
        let is_replacement = self.event() == Event::Replace;
        if is_file && setup.in_cluster && is_replacement {
            return true;
        }

        // The name had stopped using the source, so re-creating it is not a renewal.
        let was_deleted = steps[last_used.step..self.step]
            .iter()
            .any(|it| !it.world.sources.contains_key(&home));
        let has_returned = was_deleted && self.world().sources.contains_key(&home);
        if has_returned && !self.intended().contains(&home) && self.event() == Event::Wait {
            return true;
        }

        let since_deletion = steps[..=self.step].iter().rev();
        let mut since_deletion =
            since_deletion.take_while(|it| !it.world.sources.contains_key(&home));
        if !since_deletion.any(|step| step.event == Event::Wait) {
            return is_replacement && !self.world().sources.contains_key(&home);
        }

        let is_successor = |(source, new): (&Source, &Rc<Certificate>)| match source {
            Source::File(_) => {
                is_file
                    && self.secrets().is_empty()
                    && new.recipe.names == old.recipe.names
                    && new.recipe.key == old.recipe.key
            }
            // No Secret is the successor of an operator's certificate.
            _ => {
                !is_file
                    && home != Source::Default
                    // A shared listener cannot tell which reference was meant for the name.
                    && (self.run.form != Form::WildcardListener || new.covers(HOSTS[self.host]))
                    && self.secrets().contains(source)
                    && !last_used.secrets().contains(source)
            }
        };
        // The object that both hosts share still refers to the Secret, so the Secret has no
        // successor.
        let is_shared = self.run.form != Form::Listeners
            && self.past().any(|it| {
                it.world().sites[1 - self.host].secrets.contains(&home)
                    && !it.secrets().contains(&home)
            });
        self.secrets().contains(&home)
            || is_shared
            || !self.world().sources.iter().any(is_successor)
    }

    fn find_needless_hold(self) -> Found {
        // Without its object, the name may have got a file or the default certificate.
        if self.event() == Event::Recreate || self.has_earlier_reference() {
            return None;
        }

        if self.has_deleted() && self.secrets().is_empty() && self.event() != Event::Wait {
            return None;
        }

        // The default certificate or a wildcard file can itself be held, for its other clients.
        let is_strict = self.run.history.setup.is_strict;
        if is_strict && self.intended() == [Source::Default] || self.joins_hold() {
            return None;
        }

        let offers = self.configured_certificates();
        let before = [0, 1, 2].map(|client| self.before()?.verified(client));
        let working = || before.iter().flatten();
        let served = self
            .before()
            .into_iter()
            .flat_map(|it| it.clients().iter().flatten());
        let mut rejected = served.filter(|it| !it.verifies).map(|it| &*it.certificate);
        if working().any(|old| self.may_linger(old))
            || rejected.any(|old| seems_to_work(old) || self.may_linger(old))
        {
            return None;
        }

        for (client, key) in [Key::Ecdsa, Key::Rsa].into_iter().enumerate() {
            // Among several certificates with one key type, any may be served.
            let of_type: Vec<_> = offers.iter().filter(|it| it.recipe.key == key).collect();
            let [&offer] = of_type[..] else { continue };
            if self.verified(client) == Some(offer) {
                continue;
            }

            let has_root = |old: &Certificate| offer.has_root_of(old);
            let is_renewal = before[client].is_some_and(has_root) && before[2].is_none_or(has_root);
            let may_change = |old: &&Certificate| {
                let has_stale_ca_crt =
                    offer.recipe.ca != Ca::Public && self.has_in_ca_crt(offer, old);
                let is_placeholder =
                    offer.recipe.ca == Ca::SelfSigned && old.recipe.ca != Ca::SelfSigned;
                let needs_consent =
                    old.recipe.ca == Ca::Public || has_stale_ca_crt || is_placeholder;
                !self.is_strict_for(old) && (!needs_consent || has_root(old))
            };
            let kind = match (is_renewal, offers.len()) {
                (true, _) => "a good renewal is not served",
                (false, 1) if working().all(may_change) => "an intended change is not served",
                (false, _) => continue,
            };
            if self.would_work(offer) {
                return Some((kind.into(), format!("clients do not get {offer}")));
            }
        }
        None
    }

    /// Whether the name has left its Secret, and gets an earlier version of a common source.
    fn joins_hold(self) -> bool {
        let is_held = |it: &Certificate| {
            let (home, _) = self.origin(it);
            self.intended() == [home] && !self.has(home, it)
        };
        let mut verified = (0..CLIENTS.len()).filter_map(|client| self.verified(client));
        self.secrets().is_empty()
            && self.before().is_some_and(|it| !it.secrets().is_empty())
            && verified.any(is_held)
    }

    /// Whether `old` may stay although the name has a good configured certificate.
    fn may_linger(self, old: &Certificate) -> bool {
        if self.is_strict_for(old) && !self.is_offered(old.recipe.key) {
            return true;
        }

        // The first reference keeps its place while its renewal is held.
        let (home, _) = self.origin(old);
        if self.secrets().len() > 1 && self.secrets()[0] == home {
            return true;
        }

        // A name without Secrets changes its source without an edit to its object.
        let intended = self.intended();
        if !self.secrets().is_empty() || intended.contains(&home) {
            return false;
        }
        match home {
            Source::Secret(_) | Source::Opaque(_) => false,
            // The source has lost the name, and the local CA waits for the handover.
            Source::File(_) | Source::Default
                if self.world().sources.contains_key(&home)
                    && matches!(intended[..], [Source::Issued(_)]) =>
            {
                true
            }
            _ => self.event() != Event::Wait,
        }
    }

    fn find_difference(self, ingresses: &'a Run<'a>) -> Found {
        ingresses.seen.get(self.step)?;
        let twin = Name {
            run: ingresses,
            ..self
        };
        let had_same = match (self.before(), twin.before()) {
            (Some(own), Some(other)) => {
                own.clients() == other.clients() && !own.has_competing_secret()
            }
            // A wildcard listener outlives a host's route.
            _ => self.step == 0 || self.run.form == Form::Listeners,
        };
        if !had_same || self.has_competing_secret() || twin.has_competing_secret() {
            return None;
        }

        // With two key types, a listener prefers its first reference's type.
        let clients = if self.secrets().len() > 1 {
            2
        } else {
            CLIENTS.len()
        };
        // A listener that names Secrets presents only those, and none of another key type.
        let mut of_twin = (0..CLIENTS.len()).filter_map(|client| twin.verified(client));
        if of_twin.any(|it| twin.is_fallback(it)) {
            return None;
        }

        // New replicas lack a mounted file's key, and continue from whatever else is stored.
        let had_file = |it: Self| {
            it.verified(2)
                .is_some_and(|old| matches!(it.origin(old).0, Source::File(_)))
        };
        let is_new_replica = self.run.history.setup.in_cluster && self.event() == Event::Replace;
        if is_new_replica && self.before().is_some_and(had_file) {
            return None;
        }

        // Only a wide listener requests a wildcard, to which its names can then fall back.
        let wildcard = Source::Issued(WILDCARD);
        let gets_wildcard = self
            .verified(2)
            .is_some_and(|it| self.origin(it).0 == wildcard);
        if gets_wildcard && !self.intended().contains(&wildcard) {
            return None;
        }

        // A listener does not know whether a deleted certificate was a file or a Secret, so it finds
        // a successor in more cases.
        if self.before().is_some_and(Self::has_deleted) || self.has_deleted() || twin.has_deleted()
        {
            return None;
        }

        for client in 0..clients {
            // The certificate that other clients fall back to depends on the form.
            let has_worked = self.before().is_none_or(|it| it.verified(client).is_some());
            if !has_worked
                || self.gets_wider_for_key_type(client)
                || twin.gets_wider_for_key_type(client)
            {
                continue;
            }
            let (own, other) = (self.verified(client), twin.verified(client));
            if own.map(|it| &it.root_pem) != other.map(|it| &it.root_pem) {
                let detail = format!("on an Ingress, {}", summary(twin.clients()));
                return Some((
                    "the verdict differs from that for an Ingress".into(),
                    detail,
                ));
            }
        }
        None
    }
}
