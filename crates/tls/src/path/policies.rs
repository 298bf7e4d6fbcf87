//! Certificate policies (RFC 5280, section 6.1). The gateway requires none, but a CA can.
//!
//! It only matters whether the tree of valid policies is empty, so its lowest level is enough. That keeps the work linear
//! (RFC 9618).

use std::collections::BTreeSet;

use super::der::{Element, OID};
use super::link::Link;
use super::{Certificate, ChainError};

/// The contents of an OID.
type Policy = Box<[u8]>;

const ANY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// Each number counts the certificates below this one to which its rule does not apply yet.
#[derive(Default)]
pub struct Policies {
    asserted: Vec<Policy>,
    /// From the domain of the issuer to that of the subject.
    mappings: Vec<(Policy, Policy)>,
    pub require_explicit: Option<usize>,
    inhibit_mapping: Option<usize>,
    pub inhibit_any: Option<usize>,
}

impl Policies {
    pub fn read_asserted(&mut self, value: Option<Element<'_>>) -> Option<()> {
        let read = |policy: Element<'_>| Some(policy.sequence()?.first()?.expect(OID)?.into());
        self.asserted = value?
            .sequence()?
            .into_iter()
            .map(read)
            .collect::<Option<_>>()?;
        Some(())
    }

    pub fn read_mappings(&mut self, value: Element<'_>) -> Option<()> {
        for mapping in value.sequence()? {
            let [from, to] = *mapping.sequence()? else {
                return None;
            };
            self.mappings
                .push((from.expect(OID)?.into(), to.expect(OID)?.into()));
        }
        Some(())
    }

    pub fn read_constraints(&mut self, value: Element<'_>) -> Option<()> {
        for field in value.sequence()? {
            match field.tag {
                0x80 => self.require_explicit = Some(field.count()?),
                0x81 => self.inhibit_mapping = Some(field.count()?),
                _ => return None,
            }
        }
        Some(())
    }
}

/// `path` ends with its anchor, whose policies do not count.
pub fn check<'a>(
    path: &[Link<'a>],
    comparisons: &mut usize,
) -> Result<(), (ChainError, &'a Certificate)> {
    let mut explicit = usize::MAX;
    let mut mapping = usize::MAX;
    let mut any = usize::MAX;
    let mut expected = BTreeSet::from([ANY]);
    for link in path.iter().rev().skip(1) {
        let certificate = link.certificate();
        let is_leaf = matches!(link, Link::Leaf(_));
        let own = &certificate.extensions.policies;
        let work = expected.len() + own.asserted.len() + own.mappings.len();
        *comparisons = comparisons
            .checked_sub(work)
            .ok_or((ChainError::TooComplex, certificate))?;

        let counts = is_leaf || !certificate.is_self_issued();
        let asserted = || own.asserted.iter().map(|it| &**it);
        let is_expected = |policy: &&[u8]| {
            *policy != ANY && (expected.contains(ANY) || expected.contains(policy))
        };
        let mut valid: BTreeSet<_> = asserted().filter(is_expected).collect();
        if asserted().any(|policy| policy == ANY) && (any > 0 || !counts) {
            valid.append(&mut expected);
        }
        let is_required = if is_leaf {
            explicit <= 1 || own.require_explicit == Some(0)
        } else {
            explicit == 0
        };
        let maps_any = !is_leaf
            && own
                .mappings
                .iter()
                .any(|(from, to)| **from == *ANY || **to == *ANY);
        if is_required && valid.is_empty() || maps_any {
            return Err((ChainError::Policy, certificate));
        }

        let applied = own
            .mappings
            .iter()
            .filter(|(from, _)| mapping > 0 && valid.contains(&**from));
        expected = applied.map(|(_, to)| &**to).collect();
        own.mappings
            .iter()
            .for_each(|(from, _)| _ = valid.remove(&**from));
        expected.append(&mut valid);
        let next = |left: usize, limit: Option<usize>| {
            left.saturating_sub(counts.into())
                .min(limit.unwrap_or(usize::MAX))
        };
        explicit = next(explicit, own.require_explicit);
        mapping = next(mapping, own.inhibit_mapping);
        any = next(any, own.inhibit_any);
    }
    Ok(())
}
