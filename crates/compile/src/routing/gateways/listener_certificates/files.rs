//! Certificate selection for a listener without `certificateRefs`.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_certs::map::{self, CertificateBinding, Hold};

use super::ListenerNames;
use crate::rechecks::earliest;
use crate::tls::certificates::configured::ConfiguredCertificate;
use crate::tls::certificates::decision::{CertificateDecision, decide};
use crate::tls::certificates::history::{CertificateHistory, known_certificates};
use crate::tls::certificates::spare::has_candidates;
use crate::tls::certificates::withdrawals::mounted_folder;
use crate::tls::mounted;

impl<'a> ListenerNames<'a> {
    /// Decides the certificates for `name` on a listener without `certificateRefs`.
    ///
    /// Such a listener uses the SNI map. It needs its own entries only for mounted files, for files
    /// that an Ingress's Secret hides in that map, and for holds, which keep a previous certificate
    /// in use while its replacement fails the renewal checks.
    pub(super) fn decide_among_files(
        &mut self,
        name: &HostPattern,
        mut history: CertificateHistory,
    ) {
        let gate = self.gate;
        let snapshot = self.parent.snapshot;
        let files = self.files_for(name, &history);
        history.join_holds(gate, name, &files);

        let sni = name.to_string();
        let map = &snapshot.certificates;

        // The listener must not fall back to an Ingress's Secret, or to a file that its namespace
        // may not use.
        let is_common = |binding: &CertificateBinding| {
            binding.ingress.is_none()
                && mounted::mounted_file(binding).is_none_or(|file| self.may_use_file(file))
        };
        let fallbacks = map::find(&map.exact, &map.wildcard, &sni)
            .filter(|entry| entry.iter().all(is_common))
            .chain([&map.default]);

        let mut sources = Vec::new();
        gate.add_common_sources(&mut sources, name, None, &history, files.clone(), fallbacks);

        // Without a candidate, the name gets an issued certificate instead of a spare, unless the
        // listener requests only its wildcard.
        let is_requested = name.wildcard().as_ref() != Some(&self.spec.host);
        if sources.iter().any(has_candidates) || !is_requested || gate.lacks_default() {
            self.add_spare(&mut sources, name, &history);
        }
        let decision = decide(gate, name, &history, &sources, |old| self.still_needed(old));
        self.report_spare(name, &sources, &decision);

        for objection in &decision.skipped {
            self.result
                .diagnostics
                .extend(gate.report(name, objection, &decision));
        }

        // Without a winning source, only leftovers from the name's history are served: previous
        // certificates that no file provides any more. Each of them is reported.
        for old in decision.served.iter().filter(|_| decision.source.is_none()) {
            let requester = Some((self.object(), "spec.listeners"));
            self.result
                .diagnostics
                .extend(gate.report_leftover(name, old, requester));
        }
        let inherited = snapshot.common_certificates(&sni).unwrap_or(&map.default);
        self.add(name, &decision, Some(inherited));
        self.decide_other_folders(name, &decision, files);
    }

    /// Returns the candidate files for `name`, including previously served files that are now
    /// deleted or invalid.
    pub(super) fn files_for(
        &mut self,
        name: &HostPattern,
        history: &CertificateHistory,
    ) -> Vec<ConfiguredCertificate> {
        let gate = self.gate;
        let present =
            mounted::files_for(gate.store, gate.settings, name).map(|it| &it.metadata.name);

        // A deleted file looks like a deleted Secret, so only the listener's previous version tells
        // them apart: without `certificateRefs`, it had files. A mounted file is always recognized
        // by its path. A certificate with the hold `Moving` only stays until its successor is
        // issued, so it is not a file to wait for.
        let had_files = self
            .previous
            .is_none_or(|it| it.spec.uses_default_certificate());
        let previous = history.iter().filter(|old| {
            mounted::mounted_file(old).is_some() || (had_files && old.hold != Some(Hold::Moving))
        });

        // A mounted file is named by its path. Other files are served through the SNI map, and the
        // listener needs its own entry for them only for its own hostname, and only if an Ingress's
        // Secret hides them there.
        let in_map = self.parent.snapshot.certificates.get(name);
        let is_hidden = in_map.is_some_and(|entry| entry.iter().any(|it| it.ingress.is_some()));
        let needs_own = *name == self.spec.host && is_hidden;

        let mut names: Vec<_> = present
            .chain(previous.filter_map(|old| gate.broken_file(old, name)))
            .filter(|file| {
                if file.is_path() {
                    self.may_use_file(file)
                } else {
                    needs_own
                }
            })
            .collect();
        names.sort();
        names.dedup();

        let mut candidates = Vec::new();
        for file in names {
            // Passing the previous certificates lets an unchanged one keep its `Arc`.
            let entry = self.previous_entry(name);
            let known = entry
                .into_iter()
                .flat_map(|entry| known_certificates(entry));
            let candidate = self.files.entry(file.clone());
            candidates.push(
                candidate
                    .or_insert_with(|| gate.read_candidate(Some(file), known))
                    .clone(),
            );
        }
        candidates
    }

    /// Returns `old` with the hold under which it stays although no source provides it, or `None`
    /// if it must be dropped.
    pub(super) fn still_needed(&self, old: &CertificateBinding) -> Option<CertificateBinding> {
        let gate = self.gate;
        let secret = old.certificate.secret.as_ref()?;
        if secret.is_issued() || !gate.is_common(secret) {
            return Some(old.clone().held(Hold::Moving));
        }
        gate.leftover_of_common(old, || true)
    }

    /// Adds an entry for each additional mounted folder that has a certificate for `name`, because
    /// a route may only use folders that list its namespace. `first` is the decision for the main
    /// entry.
    pub(super) fn decide_other_folders(
        &mut self,
        name: &HostPattern,
        first: &CertificateDecision<'_>,
        files: Vec<ConfiguredCertificate>,
    ) {
        let gate = self.gate;
        let folder = |binding| mounted::mounted_file(binding).and_then(mounted_folder);

        // If the main entry is not a mounted file, every namespace may use it.
        let Some(used) = first.served.first().and_then(folder) else {
            return;
        };

        let mut by_folder = BTreeMap::<_, Vec<_>>::new();
        for candidate in &files {
            // The folder in `used` already has the main entry, and a file that is not mounted has
            // no folder.
            if let Some(other) = candidate.secret.as_ref().and_then(mounted_folder)
                && other != used
            {
                by_folder.entry(other).or_default().push(candidate.clone());
            }
        }

        for (other, files) in by_folder {
            // Each folder has its own history, so a hold never passes a key from one folder to
            // another.
            let mut entries = self.previous_entries().iter();
            let previous = entries
                .find(|(known, entry)| known == name && folder(entry.first()) == Some(other))
                .map(|(_, entry)| entry);
            let history =
                CertificateHistory::new(gate, previous.map(Arc::as_ref), |old| self.may_keep(old));
            let sources: Vec<_> = gate.file_sources(name, &history, files).collect();

            // With `|_| None`, a previous certificate is dropped once no file provides it.
            let decision = decide(gate, name, &history, &sources, |_| None);

            for objection in &decision.skipped {
                self.result
                    .diagnostics
                    .extend(gate.report(name, objection, &decision));
            }
            self.result.recheck_at = earliest(self.result.recheck_at, decision.recheck_at);

            // These entries are looked up by folder, so there is no wider entry (`None`) that could
            // replace one.
            let entry = decision.entry(None, previous);
            self.other_folder_entries
                .extend(entry.map(|entry| (name.clone(), entry)));
        }
    }
}
