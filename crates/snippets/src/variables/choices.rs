//! Iterates over the readings of the variables that a script's conditions depend on.
//!
//! The first run uses nginx's values, and records each variable that a backend could read
//! differently. Each call to [`Choices::advance`] then selects another combination for the next
//! run. It skips the readings for which every condition had the same outcome as in an earlier run.

use std::cell::{Cell, RefCell};
use std::mem::take;

use http::Method;
use http::header::HOST;
use portcullis_base::work;

use super::{NginxVariable, RequestValues};
use crate::readings::decoding::unreserved_decoded;
use crate::readings::{Occurrence, PossibleValues, cost_of, field_value};

/// The cost of preparing another run, in work units. A request can therefore cause at most 800
/// runs.
const RUN_COST: usize = 10_000;

/// The fixed cost of comparing a reading, in work units. Its bytes are charged separately.
const COMPARISON_COST: usize = 40;

/// The variables with several readings, and the reading of each in the current run.
#[derive(Default)]
pub struct Choices {
    /// The variables, in order of first use.
    all: RefCell<Vec<VariableReadings>>,
    is_repeated: Cell<bool>,
}

struct VariableReadings {
    variable: NginxVariable,
    /// The value that nginx would read. A rewrite of the query can change it within a run.
    nginx_value: Vec<u8>,
    /// The reading in the current run, or `None` for nginx's value.
    selected: Option<AlternativeReading>,
    /// The readings that no condition has distinguished from the selected one.
    equivalent: Vec<AlternativeReading>,
    /// The readings that need another run.
    different: Vec<AlternativeReading>,
    /// Whether the current statement has read the variable.
    is_read: bool,
    /// Whether another variable or a capture group may hold its value.
    is_copied: bool,
}

/// A reading, in both its sent and its decoded form.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AlternativeReading {
    pub sent: Vec<u8>,
    pub decoded: Vec<u8>,
}

/// The form in which a variable returns its selected occurrence.
///
/// A comparison succeeds if either form matches. Snippets are written for nginx, which decodes
/// nothing, so `if ($arg_key != a%20b)` must still admit `a%20b`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ReadingForm {
    Sent,
    Decoded,
}

impl Choices {
    /// Returns whether the conditions so far have the same outcome in all readings.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.all
            .borrow()
            .iter()
            .all(|choice| choice.different.is_empty())
    }

    /// Selects the next combination. Returns `false` after the last one, or if the [`work`]
    /// allowance is exhausted, which the caller must check.
    pub fn advance(&self) -> bool {
        self.is_repeated.set(true);

        // Later variables are forgotten, because another value can lead to other statements.
        let mut all = self.all.borrow_mut();
        while let Some(last) = all.last_mut() {
            if let Some(next) = last.different.pop() {
                last.selected = Some(next);
                last.equivalent = take(&mut last.different);
                return work::spend(RUN_COST);
            }
            all.pop();
        }
        false
    }

    /// Returns whether the current run treats `HEAD` as `GET`.
    pub fn changes_method(&self) -> bool {
        let all = self.all.borrow();
        all.iter()
            .any(|choice| choice.variable == NginxVariable::Method && choice.selected.is_some())
    }

    pub(crate) fn is_repeated(&self) -> bool {
        self.is_repeated.get()
    }

    /// Records that the current statement has stored the values that it read.
    pub(crate) fn record_copy(&self) {
        for choice in self.all.borrow_mut().iter_mut() {
            choice.is_copied |= take(&mut choice.is_read);
        }
    }

    /// Records a condition on a single variable. `differs` gets nginx's value and a reading, and
    /// returns whether that reading has a different outcome than the selected one.
    pub(crate) fn record_comparison(
        &self,
        captures: bool,
        differs: impl Fn(&[u8], &AlternativeReading) -> bool,
    ) {
        for choice in self.all.borrow_mut().iter_mut() {
            if !take(&mut choice.is_read) {
                continue;
            }
            choice.is_copied |= captures;

            let different = choice.equivalent.extract_if(.., |other| {
                let cost = COMPARISON_COST + other.sent.len() + other.decoded.len();
                !work::spend(cost) || differs(&choice.nginx_value, other)
            });
            choice.different.extend(different);
        }
    }

    /// Records any other condition. Its outcome can depend on every value that was read or copied.
    pub(crate) fn record_combination(&self) {
        self.record_copy();
        for choice in self.all.borrow_mut().iter_mut() {
            if choice.is_copied {
                choice.different.append(&mut choice.equivalent);
            }
        }
    }

    /// Returns the value that replaces `own`, nginx's value, in the current run. Returns `None` if
    /// `own` applies.
    ///
    /// A backend may read a variable differently than nginx, for example from a duplicate
    /// parameter. The script therefore runs again for each such reading, and `selected` is the one
    /// for this run.
    pub(crate) fn read(
        &self,
        variable: &NginxVariable,
        own: &[u8],
        form: ReadingForm,
        request: &RequestValues<'_>,
    ) -> Option<Vec<u8>> {
        let mut all = self.all.borrow_mut();
        work::spend(10 * all.len());

        // A rewrite can change the value within a run, so an entry must match both the variable and
        // its value.
        let is_same = |choice: &&mut VariableReadings| {
            choice.variable == *variable && choice.nginx_value == own
        };
        if let Some(choice) = all.iter_mut().find(is_same) {
            // `is_read` tells the current statement that its result may depend on the reading. If
            // none is selected, this run uses nginx's value.
            choice.is_read = true;
            let other = choice.selected.as_ref()?;
            return Some(match form {
                ReadingForm::Sent => other.sent.clone(),
                ReadingForm::Decoded => other.decoded.clone(),
            });
        }

        // This is the first use, so nginx's value applies. Any other readings are recorded for
        // later runs. They start as `equivalent`, and only get a run once a condition treats them
        // differently. `possible_values` is `None` for a variable that all backends read alike.
        let others = alternatives(&possible_values(variable, own, request)?, own);
        if !others.is_empty() {
            all.push(VariableReadings {
                variable: variable.clone(),
                nginx_value: own.to_vec(),
                selected: None,
                equivalent: others,
                different: Vec::new(),
                is_read: true,
                is_copied: false,
            });
        }
        None
    }
}

/// Returns the values that backends can read for `variable`, or `None` if `nginx_value` is the only one.
fn possible_values<'a>(
    variable: &NginxVariable,
    own: &'a [u8],
    request: &RequestValues<'a>,
) -> Option<PossibleValues<'a>> {
    let also = |decoded: &[u8]| {
        let mut occurrence = Occurrence::new(own);
        occurrence.add(decoded);
        PossibleValues::single(occurrence)
    };

    Some(match variable {
        // Frameworks run the GET handler for a HEAD request.
        NginxVariable::Method if request.method == Method::HEAD => also(b"GET"),
        NginxVariable::Query if own.contains(&b'%') => also(&unreserved_decoded(own)),
        // A backend may normalize the case, the port or a trailing dot.
        NginxVariable::HttpHost if request.http_host != request.host => {
            PossibleValues::single(field_value(&HOST, own))
        }
        NginxVariable::Argument(name) => PossibleValues::of_parameter(request.query(), name),
        NginxVariable::Cookie(name) => PossibleValues::of_cookie(request.headers, name),
        // The variable stands for both `a-b` and `a_b`, so neither is an unusual spelling that a
        // backend could miss.
        NginxVariable::Field(name) => PossibleValues {
            may_be_absent: false,
            ..PossibleValues::of_field(request.headers, name, request.has_underscores)
        },
        _ => return None,
    })
}

/// Returns the distinct readings other than `nginx_value`.
fn alternatives(values: &PossibleValues<'_>, own: &[u8]) -> Vec<AlternativeReading> {
    let absent = values.may_be_absent.then(|| Occurrence::new(Vec::new()));

    let mut others = Vec::new();
    for occurrence in values.occurrences.iter().chain(&absent) {
        for form in occurrence.forms().filter(|form| *form != own) {
            if work::spend(cost_of(&occurrence.sent) + cost_of(form)) {
                others.push(AlternativeReading {
                    sent: occurrence.sent.to_vec(),
                    decoded: form.to_vec(),
                });
            }
        }
    }
    others.sort_unstable();
    others.dedup();
    others
}
