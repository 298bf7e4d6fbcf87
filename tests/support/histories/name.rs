//! What is configured and served for one host at one step of a history.

use super::super::certificates::{Ca, Certificate, HOSTS, Key, Served, WILDCARD};
use super::super::edits::{Event, Source, World};
use super::super::objects::Form;
use super::{CLIENTS, Run};

/// One host after one step.
#[derive(Clone, Copy)]
pub struct Name<'a> {
    pub run: &'a Run<'a>,
    pub host: usize,
    pub step: usize,
}

impl<'a> Name<'a> {
    /// Returns the name's state before this step. The name keeps its history if its object returns
    /// within the grace period, in the same process.
    pub fn before(self) -> Option<Self> {
        let steps = &self.run.history.steps;
        let before = self.past().skip(1).find(|it| it.exists())?;
        let gap = &steps[before.step + 1..self.step];
        gap.iter().all(|it| it.event.is_edit()).then_some(before)
    }

    /// Returns the name's state after this step and after each earlier one, the latest first.
    pub fn past(self) -> impl Iterator<Item = Self> + Clone {
        (0..=self.step).rev().map(move |step| Self { step, ..self })
    }

    /// Returns the sources from which the name should get its certificates. They can be missing.
    pub fn intended(self) -> Vec<Source> {
        if !self.secrets().is_empty() {
            return self.secrets().to_vec();
        }

        let host = HOSTS[self.host];
        let precedence = |source: &Source, it: &Certificate| match source {
            Source::File(_) if it.recipe.names.contains(&host) => Some(0),
            Source::File(_) if it.recipe.names == [WILDCARD] => Some(1),
            Source::Default if it.covers(host) => Some(2),
            _ => None,
        };
        let sources = self.world().sources.iter();
        let ranked = sources.filter_map(|(source, it)| Some((precedence(source, it)?, *source)));
        match ranked.clone().min() {
            Some((best, _)) => ranked.filter(|it| it.0 == best).map(|it| it.1).collect(),
            None => {
                let name = self
                    .run
                    .form
                    .hostname(self.run.history.setup, self.world(), self.host);
                vec![Source::Issued(name)]
            }
        }
    }

    /// Returns the intended sources' certificates for the name.
    pub fn configured_certificates(self) -> Vec<&'a Certificate> {
        let intended = self.intended().into_iter();
        let offers = intended.filter_map(|source| Some(&**self.world().sources.get(&source)?));
        offers.filter(|it| it.covers(HOSTS[self.host])).collect()
    }

    /// Returns the source from which the name got `certificate`, and the last step in which the
    /// source had it.
    pub fn origin(self, certificate: &Certificate) -> (Source, Self) {
        let intended = self
            .past()
            .flat_map(|name| name.intended().into_iter().map(move |it| (it, name)));
        let all = self
            .past()
            .flat_map(|name| name.world().sources.keys().map(move |it| (*it, name)));
        let mut places = intended.chain(all);
        places
            .find(|(source, name)| name.has(*source, certificate))
            .unwrap()
    }

    /// Whether `certificate` is from a file, the default Secret or the other host's Secret,
    /// although the name has a closer source.
    pub fn is_fallback(self, certificate: &Certificate) -> bool {
        let (home, _) = self.origin(certificate);
        let is_wider = matches!(home, Source::File(_) | Source::Default)
            || self.world().sites[1 - self.host].secrets.contains(&home);
        is_wider && !self.intended().contains(&home)
    }

    /// Whether one of the other host's Secrets may take precedence over the intended sources.
    pub fn has_competing_secret(self) -> bool {
        let others = &self.world().sites[1 - self.host].secrets;
        let can_serve = |source: &Source| {
            let mut versions = self.past().filter_map(|it| it.world().sources.get(source));
            versions.any(|it| it.covers(HOSTS[self.host]))
        };
        let is_shared = match self.run.form {
            Form::Ingresses => true,
            Form::Listeners => false,
            Form::WildcardListener => !self.secrets().is_empty(),
        };
        is_shared
            && others
                .iter()
                .any(|it| !self.secrets().contains(it) && can_serve(it))
    }

    /// Whether a client verifies a certificate whose source is deleted.
    pub fn has_deleted(self) -> bool {
        let mut verified = (0..CLIENTS.len()).filter_map(|client| self.verified(client));
        verified.any(|it| !self.world().sources.contains_key(&self.origin(it).0))
    }

    pub fn is_strict_for(self, old: &Certificate) -> bool {
        self.run.history.setup.is_strict && old.recipe.ca != Ca::SelfSigned
    }

    pub fn has(self, source: Source, certificate: &Certificate) -> bool {
        self.world()
            .sources
            .get(&source)
            .is_some_and(|it| **it == *certificate)
    }

    pub fn is_offered(self, key: Key) -> bool {
        self.configured_certificates()
            .iter()
            .any(|it| it.recipe.key == key)
    }

    pub fn event(self) -> Event {
        self.run.history.steps[self.step].event
    }

    pub fn world(self) -> &'a World {
        &self.run.history.steps[self.step].world
    }

    pub fn exists(self) -> bool {
        self.world().sites[self.host].exists
    }

    pub fn secrets(self) -> &'a [Source] {
        &self.world().sites[self.host].secrets
    }

    pub fn clients(self) -> &'a [Option<Served>; 3] {
        &self.run.seen[self.step][self.host]
    }

    pub fn served(self, client: usize) -> Option<&'a Served> {
        self.clients()[client].as_ref()
    }

    pub fn verified(self, client: usize) -> Option<&'a Certificate> {
        let served = self.served(client).filter(|it| it.verifies)?;
        Some(&served.certificate)
    }
}
