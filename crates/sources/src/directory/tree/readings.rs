//! Records the result of reading a file group. A certificate is applied at once, and a manifest
//! waits for [`Tree::settle`].

use std::fs;
use std::mem::take;
use std::sync::Arc;
use std::time::Instant;

use portcullis_base::clock;
use portcullis_base::crash_marks::{self, RefusedVersion};
use portcullis_base::diagnostics::{Diagnostic, Effect};
use portcullis_store::objects::{Kind, Unknown};

use super::super::content::{self, DecodedFiles, SETTINGS_FILES};
use super::super::folders::WatchMode;
use super::super::read::{FileProblem, ReadError, Stamps};
use super::super::schedule::{LAST_RETRY, ReadAttempts};
use super::{GroupProblems, RankedFileGroup, Tree};

impl Tree {
    /// Handles files that were just decoded. `digest` is that of their bytes.
    pub(super) fn receive(
        &mut self,
        place: &Arc<RankedFileGroup>,
        mut content: DecodedFiles,
        stamps: Stamps,
        digest: Option<u64>,
        now: Instant,
    ) {
        let refusals = take(&mut content.refusals);
        if place.unit.is_pair() {
            self.receive_pair(place, content, stamps, digest, now);
            return self.set_refusals(place, refusals, now);
        }

        let is_accepted = self.restore_earlier(place, &content);
        if self.is_no_manifest(place, &content) {
            content = DecodedFiles::not_a_manifest(&place.unit);
        }

        // An invalid file may only be half written, so it is read again a few times.
        if content.is_refused() || !refusals.is_empty() {
            self.schedule.retry(place, ReadAttempts::Limited, now);
        } else {
            self.schedule.clear_problem(place);
        }
        self.record(place, &content, stamps, digest);
        self.set_refusals(place, refusals, now);
        if is_accepted {
            self.accept_as_before(place, content);
        } else {
            if self.announced && place.unit.password_file().is_none() {
                let has_vanished = content.is_deleted && self.has_configuration(place);
                self.schedule.note_edit(has_vanished, now);
            }
            self.wait(place, content);
        }
    }

    /// Returns whether the accepted version of a file has more than Secrets, whose deletion can open
    /// nothing.
    pub(super) fn has_configuration(&self, place: &Arc<RankedFileGroup>) -> bool {
        let mut objects = self.units.get(place).into_iter().flat_map(|it| &it.objects);
        objects.any(|((kind, _), _)| *kind != Kind::Secret) || self.site_hosts.contains_key(place)
    }

    pub(super) fn wait(&mut self, place: &Arc<RankedFileGroup>, content: DecodedFiles) {
        self.waiting.insert(place.clone(), content);
        self.is_unsettled = true;
    }

    /// Returns whether an invalid file belongs to another program or has its own rules, and has never
    /// had objects.
    fn is_no_manifest(&self, place: &Arc<RankedFileGroup>, content: &DecodedFiles) -> bool {
        let path = &place.unit.path;
        let name = path
            .file_name()
            .and_then(|it| it.to_str())
            .unwrap_or_default();
        let is_settings =
            SETTINGS_FILES.contains(&name) && path.parent() == Some(self.roots.path(place.root));
        let has_own_rules =
            !content.mentions_kind && (is_settings || content::is_kustomization(path));
        content.broken
            && (content.is_foreign || has_own_rules)
            && self
                .units
                .get(place)
                .is_none_or(|known| known.objects.is_empty())
            && !self.site_hosts.contains_key(place)
    }

    fn receive_pair(
        &mut self,
        place: &Arc<RankedFileGroup>,
        content: DecodedFiles,
        stamps: Stamps,
        digest: Option<u64>,
        now: Instant,
    ) {
        // An invalid pair never replaces a Secret. After the first scan, a new pair gets one retry,
        // because its second file may still be on its way. Otherwise it is applied as an invalid
        // Secret.
        let is_newly_invalid = self.synced && !self.schedule.is_invalid(place);
        let has_secret = self
            .units
            .get(place)
            .is_some_and(|it| !it.objects.is_empty());
        if content.broken {
            let is_first_attempt = self.schedule.retry(place, ReadAttempts::Limited, now);
            if is_newly_invalid || has_secret {
                return self.keep_pair(place, stamps, content.diagnostics, is_first_attempt);
            }
        } else {
            self.schedule.clear_problem(place);
        }

        self.record(place, &content, stamps, digest.filter(|_| !content.broken));
        self.commit([(place.clone(), content)].into());
    }

    /// Stores what the next check compares with, and the diagnostics.
    fn record(
        &mut self,
        place: &Arc<RankedFileGroup>,
        content: &DecodedFiles,
        stamps: Stamps,
        digest: Option<u64>,
    ) {
        self.note_unknown(place, &content.unknown);
        let findings = GroupProblems {
            unknown: content.unknown.clone(),
            diagnostics: content.diagnostics.clone(),
        };

        // A file that had diagnostics is reported again, so that they are cleared.
        if findings.has_reports() || place.unit.files().any(|file| self.reported.contains(file)) {
            self.dirty.insert(place.clone());
        }
        let known = self.units.entry(place.clone()).or_default();
        known.stamps = stamps;
        known.digest = digest;
        known.findings = findings.has_reports().then(|| findings.into());

        if content.broken {
            let secrets = known
                .objects
                .iter()
                .filter(|((kind, _), _)| *kind == Kind::Secret);
            let names = secrets.map(|((_, name), _)| name.clone());
            self.stale.insert(place.clone(), names.collect());
        } else {
            self.stale.remove(place);
        }
    }

    /// Ends the refusals of versions that `place` no longer has, and schedules the retry of the
    /// others.
    fn set_refusals(
        &mut self,
        place: &Arc<RankedFileGroup>,
        refusals: Vec<RefusedVersion>,
        now: Instant,
    ) {
        for old in self.refusals.remove(place).unwrap_or_default() {
            // A refusal with a retry time ends by itself. It stays until then, so that a crash
            // during the retry counts as the second one.
            if !refusals.contains(&old) && old.retry_at.is_none() {
                crash_marks::lift_refusal(old.version);
            }
        }

        if let Some(at) = refusals.iter().filter_map(|refusal| refusal.retry_at).min() {
            let delay = at.duration_since(clock::now());
            self.schedule.retry_once_more(place, now + delay);
        }
        if !refusals.is_empty() {
            self.refusals.insert(place.clone(), refusals);
        }
    }

    /// Only the first file with an unknown kind reports it.
    fn note_unknown(&mut self, place: &Arc<RankedFileGroup>, unknown: &[Unknown]) {
        let before = self.units.get(place).map(|it| &it.findings().unknown);
        for kind in before.into_iter().flatten() {
            self.unknown.remove(kind, place);
            self.dirty.extend(self.unknown.first_file(kind).cloned());
        }
        for kind in unknown {
            self.dirty.extend(self.unknown.first_file(kind).cloned());
            self.unknown.insert(kind, place, 0);
        }
    }

    /// Handles an unreadable file group. Its stamps are cleared, so that the next scan reads it again.
    pub(super) fn handle_read_error(
        &mut self,
        place: &Arc<RankedFileGroup>,
        error: &ReadError,
        now: Instant,
    ) {
        // A file can also provide CA certificates for verifying peers (a trust file), which ends if
        // it cannot be read. In these cases it was read, so that state is already current. A
        // transient error says nothing about the file.
        let was_read = matches!(
            error.problem,
            FileProblem::KeyMissing
                | FileProblem::CaKeyRemoved
                | FileProblem::CaInSubfolder
                | FileProblem::Unrecognized
        );
        if !was_read && !error.problem.is_transient() {
            self.set_trust_file(place, None);
        }
        self.schedule.mark_present(place);

        let diagnostic = content::unread(&place.unit, error, &self.namespace);
        if place.unit.is_manifest() {
            let mut content = DecodedFiles::default();
            content.add_error(diagnostic.clone().with_effect(Effect::Refused), None);
            self.receive(place, content, Stamps::default(), None, now);
        }

        // A transient error can end without a file event, so its retries never stop.
        let attempts = if error.problem.is_transient() {
            ReadAttempts::Unlimited
        } else {
            ReadAttempts::Limited
        };
        if place.unit.is_pair() {
            let is_first_attempt = self.schedule.retry(place, attempts, now);
            self.keep_pair(place, Stamps::default(), vec![diagnostic], is_first_attempt);
        } else if error.problem.is_transient() {
            self.schedule.retry_once_more(place, now + LAST_RETRY);
        }
    }

    /// Keeps the Secret of an invalid pair, and reports `diagnostics`.
    fn keep_pair(
        &mut self,
        place: &Arc<RankedFileGroup>,
        stamps: Stamps,
        mut diagnostics: Vec<Diagnostic>,
        is_first_attempt: bool,
    ) {
        let known = self.units.entry(place.clone()).or_default();
        known.stamps = stamps;
        known.digest = None;

        // Certificate and key are replaced one after the other, so the first error is not reported.
        // A new pair is marked at once, because its hosts may arrive with it.
        let may_be_incomplete = is_first_attempt && self.synced;
        if !may_be_incomplete || known.objects.is_empty() {
            let secret = place.unit.secret_in(&self.namespace);
            self.stale.insert(place.clone(), vec![secret]);
        }
        if may_be_incomplete {
            return;
        }

        if !known.objects.is_empty() {
            for diagnostic in &mut diagnostics {
                diagnostic.effect = Effect::KeptPrevious;
            }
        }
        known.findings.get_or_insert_default().diagnostics = diagnostics;
        self.dirty.insert(place.clone());
    }

    /// Treats a file group as deleted once its files have been missing for long enough.
    pub(super) fn handle_missing(&mut self, place: &Arc<RankedFileGroup>, now: Instant) {
        // Only the link's deletion removes a manifest. Without its password file, a site is closed.
        let path = &place.unit.path;
        let is_broken_link = place.unit.is_manifest()
            && place.unit.password_file().is_none()
            && self.is_tracked(place)
            && path.is_symlink()
            && !path.exists();
        if is_broken_link {
            // In a mounted volume, the target of a deleted file goes just before its link.
            let was_readable = self.is_read(place) || self.schedule.is_missing(place);
            if !was_readable || self.schedule.is_gone(place, now) {
                let error = ReadError {
                    file: path.to_path_buf(),
                    problem: FileProblem::BrokenLink,
                };
                self.handle_read_error(place, &error, now);
            }
            return;
        }

        if !self.units.contains_key(place) || self.is_deleted(place) {
            self.folders.remove(place);
            return;
        }

        // A missing root keeps its objects.
        let roots = self.roots.clone();
        let top = roots.path(place.root);
        if self.folders.why_unreadable(top).is_none() && fs::metadata(top).is_err() {
            self.list_root(place.root, WatchMode::Replace);
        }
        if self.folders.why_unreadable(top).is_some() {
            self.schedule.mark_unreadable(place);
            return;
        }
        if !self.schedule.is_gone(place, now) {
            return;
        }

        self.again.extend(self.unpaired.set(place, None));
        self.keyless_hosts.remove(place);
        self.set_ca_file(place, &[]);
        self.set_trust_file(place, None);
        self.folders.remove(place);
        self.receive(place, DecodedFiles::deleted(), Stamps::default(), None, now);
        self.schedule.forget(place);
    }

    /// Returns whether the deletion of a manifest is waiting.
    pub(super) fn is_deleted(&self, place: &Arc<RankedFileGroup>) -> bool {
        self.waiting.get(place).is_some_and(|it| it.is_deleted)
    }
}
