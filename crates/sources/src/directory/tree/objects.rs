//! Turns accepted versions of files into events.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_store::Event;
use portcullis_store::budget::SharedFile;
use portcullis_store::objects::Kind;

use super::super::content::{DecodedFiles, DefinedObject};
use super::super::read::Stamps;
use super::super::stored_text::withheld_secret;
use super::acceptance::Versions;
use super::{ObjectId, RankedFileGroup, Tree, object_ref};

impl Tree {
    /// Replaces the objects of some files. An object that moves between them is not deleted.
    pub(super) fn commit(&mut self, versions: Versions) {
        let mut former = Vec::new();
        for (place, content) in &versions {
            former.extend(self.replace_definitions(place, content));
            self.replace_site_hosts(place, content);
        }

        for (place, content) in versions {
            for defined in content.objects {
                if self.put_in_use(&place, &defined.id()) {
                    self.events.push(Event::Apply(defined.object));
                }
            }
            for (coverage, _) in content.covered {
                if self.put_in_use(&place, &coverage.id()) {
                    self.events.push(Event::Close(coverage));
                }
            }
            self.events.extend(content.unused_versions);
            self.sites.extend(content.site_lines);

            let known = self.units.entry(place.clone()).or_default();
            self.outdated |= known.has_older_objects || content.has_older_objects;
            known.has_older_objects = content.has_older_objects;
            known.text = content.text;
            if content.is_deleted {
                self.units.remove(&place);
            }
            if place.unit.is_manifest() {
                self.unsaved.insert(place);
            }
        }

        for id in former {
            self.follow_definitions(id);
        }
    }

    /// Records what `place` defines. Returns the objects that it defined before.
    fn replace_definitions(
        &mut self,
        place: &Arc<RankedFileGroup>,
        content: &DecodedFiles,
    ) -> Vec<ObjectId> {
        let defined = content.definitions().map(|(id, digest, _)| (id, digest));
        let known = self.units.entry(place.clone()).or_default();
        let before: Vec<_> = known.objects.iter().map(|(id, _)| id.clone()).collect();
        known.objects = defined.into_iter().collect();

        for id in &before {
            // The warning about a copy ends with either of the definitions.
            let all = self.objects.all(id);
            if all.len() > 1 {
                self.dirty.extend(all.iter().map(|(file, _)| file.clone()));
            }
            self.objects.remove(id, place);
        }
        for (id, digest) in &known.objects {
            self.objects.insert(id, place, *digest);
        }

        // The objects of one file share a budget, so the store must know which they are.
        let ids = known.objects.iter().map(|(id, _)| id);
        let file = SharedFile::new(before.iter(), ids, content.bytes);
        self.events.extend(file.map(Event::File));
        before
    }

    fn replace_site_hosts(&mut self, place: &Arc<RankedFileGroup>, content: &DecodedFiles) {
        for host in self.site_hosts.remove(place).unwrap_or_default() {
            self.site_files.remove(&host, place);
        }

        let hosts = content.sites.iter().map(|it| it.location.host.clone());
        let hosts: BTreeSet<_> = hosts.collect();
        for host in &hosts {
            self.site_files.insert(host, place, 0);
        }
        if !hosts.is_empty() {
            self.site_hosts.insert(place.clone(), hosts);
        }
    }

    /// Returns whether the store needs the definition in `place`, because it counts and is new.
    fn put_in_use(&mut self, place: &Arc<RankedFileGroup>, id: &ObjectId) -> bool {
        let all = self.objects.all(id);
        if all.len() > 1 {
            self.dirty.extend(all.iter().map(|(file, _)| file.clone()));
        }
        match all.first() {
            Some(&(ref first, digest)) if first == place => self.set_in_use(place, id, digest),
            _ => false,
        }
    }

    /// Applies one object of a version that is not accepted. Returns whether it has changed.
    pub(super) fn put_ahead(&mut self, place: &Arc<RankedFileGroup>, new: &DefinedObject) -> bool {
        let id = new.id();
        let is_known = self.objects.all(&id).contains(&(place.clone(), new.digest));
        self.objects.insert(&id, place, new.digest);

        let is_certificate_file = self
            .objects
            .first_file(&id)
            .is_some_and(|it| it.unit.is_pair());
        if !is_certificate_file && self.set_in_use(place, &id, new.digest) {
            self.events.push(Event::Apply(new.object.clone()));
        }
        !is_known
    }

    /// Records the version that the store has. Returns whether it is another one.
    fn set_in_use(&mut self, place: &Arc<RankedFileGroup>, id: &ObjectId, digest: u64) -> bool {
        let (file, version) = self
            .in_use
            .insert(id.clone(), (place.clone(), digest))
            .unzip();
        if file.as_ref() != Some(place) {
            self.origins
                .push((object_ref(id), Some(place.unit.path.clone())));
        }
        version != Some(digest)
    }

    /// Deletes an object that no file defines, or lets the next file with it take over.
    fn follow_definitions(&mut self, id: ObjectId) {
        let Some((first, digest)) = self.objects.all(&id).first().cloned() else {
            if self.in_use.remove(&id).is_some() {
                self.origins.push((object_ref(&id), None));
                self.events.push(Event::Delete(id.0, id.1));
            }
            return;
        };

        match self.in_use.get(&id) {
            Some((file, _)) if *file == first => {}
            Some((_, version)) if *version == digest => _ = self.put_in_use(&first, &id),
            _ => self.decode_again(first),
        }
    }

    /// Forces decoding, even if the files are unchanged or only readable later.
    pub(super) fn decode_again(&mut self, place: Arc<RankedFileGroup>) {
        self.forget_reading(&place);
        self.dirty.insert(place.clone());
        if self.again.last() != Some(&place) {
            self.again.push(place);
        }
    }

    pub(super) fn forget_reading(&mut self, place: &Arc<RankedFileGroup>) {
        if let Some(known) = self.units.get_mut(place) {
            known.stamps = Stamps::default();
            known.digest = None;
        }
    }

    /// Passes the accepted texts that have changed to the on-disk cache. It holds no Secrets.
    pub(super) fn save(&mut self) {
        if !self.has_accepted {
            return;
        }

        let mut texts = Vec::new();
        for place in std::mem::take(&mut self.unsaved) {
            let text = self.units.get(&place).and_then(|known| {
                let text = known.text.clone()?;
                let ids = || known.objects.iter().map(|(id, _)| id);
                if ids().any(|id| id.0 != Kind::Secret) || self.site_hosts.contains_key(&place) {
                    return Some(text);
                }

                // An entry is named by the digest of its text, which must not be that of a password.
                let names: String = ids().map(|(_, name)| withheld_secret(name)).collect();
                let is_stored = !names.is_empty() && place.unit.password_file().is_none();
                is_stored.then(|| Arc::new(names.into()))
            });
            texts.push((place.unit.path.clone(), text));
        }
        if let Some(cache) = &self.cache {
            cache.update(texts);
        }
    }
}
