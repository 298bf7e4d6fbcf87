//! Steps through the readings of the variables that the conditions of a script depend on.
//!
//! The first run has the values of nginx, and notes each variable that a backend could read
//! differently. Each [`Choices::advance`] then selects another combination for a further run. It
//! skips the readings for which every condition had the outcome of an earlier run.

use std::cell::{Cell, RefCell};
use std::mem::take;

use http::Method;
use http::header::HOST;
use portcullis_base::work;

use super::{RequestValues, Variable};
use crate::readings::decoding::unreserved_decoded;
use crate::readings::{Occurrence, Values, cost_of, field_value};

/// Work units to prepare a further run. A request can therefore cause at most 800.
const RUN_COST: usize = 10_000;

/// Work units to compare a reading, besides its bytes.
const COMPARISON_COST: usize = 40;

/// The variables with several readings, and the reading of each in the current run.
#[derive(Default)]
pub struct Choices {
    /// In the order of their first use.
    all: RefCell<Vec<Choice>>,
    is_repeated: Cell<bool>,
}

struct Choice {
    variable: Variable,
    /// The value of nginx. A rewrite of the query can change it within a run.
    own: Vec<u8>,
    /// `None` for `own`.
    selected: Option<Alternative>,
    /// The readings that no condition has told from the selected one.
    alike: Vec<Alternative>,
    /// The readings that need another run.
    different: Vec<Alternative>,
    /// The current statement has read the variable.
    is_read: bool,
    /// Another variable or a group may hold its value.
    is_copied: bool,
}

/// A reading in both of its forms.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Alternative {
    pub sent: Vec<u8>,
    pub decoded: Vec<u8>,
}

/// The form in which a variable has its selected occurrence.
///
/// A comparison succeeds with either. Snippets are written for nginx, which decodes nothing, so
/// `if ($arg_key != a%20b)` must still admit `a%20b`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Sent,
    Decoded,
}

impl Choices {
    /// Whether the conditions so far have the same outcome in all readings.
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
                last.alike = take(&mut last.different);
                return work::spend(RUN_COST);
            }
            all.pop();
        }
        false
    }

    /// Whether the current run takes `HEAD` for `GET`.
    pub fn changes_method(&self) -> bool {
        let all = self.all.borrow();
        all.iter()
            .any(|choice| choice.variable == Variable::Method && choice.selected.is_some())
    }

    pub(crate) fn is_repeated(&self) -> bool {
        self.is_repeated.get()
    }

    /// Ends a statement that has stored what it read.
    pub(crate) fn note_copy(&self) {
        for choice in self.all.borrow_mut().iter_mut() {
            choice.is_copied |= take(&mut choice.is_read);
        }
    }

    /// Ends a condition on one variable. `differs` gets the value of nginx and a reading, and
    /// returns whether that has another outcome than the selected one.
    pub(crate) fn note_comparison(
        &self,
        captures: bool,
        differs: impl Fn(&[u8], &Alternative) -> bool,
    ) {
        for choice in self.all.borrow_mut().iter_mut() {
            if !take(&mut choice.is_read) {
                continue;
            }
            choice.is_copied |= captures;

            let different = choice.alike.extract_if(.., |other| {
                let cost = COMPARISON_COST + other.sent.len() + other.decoded.len();
                !work::spend(cost) || differs(&choice.own, other)
            });
            choice.different.extend(different);
        }
    }

    /// Ends any other condition. Its outcome can depend on each value that was read or copied.
    pub(crate) fn note_combination(&self) {
        self.note_copy();
        for choice in self.all.borrow_mut().iter_mut() {
            if choice.is_copied {
                choice.different.append(&mut choice.alike);
            }
        }
    }

    /// The value that replaces `own` in the current run.
    pub(crate) fn read(
        &self,
        variable: &Variable,
        own: &[u8],
        form: Form,
        request: &RequestValues<'_>,
    ) -> Option<Vec<u8>> {
        let mut all = self.all.borrow_mut();
        work::spend(10 * all.len());
        let is_same = |choice: &&mut Choice| choice.variable == *variable && choice.own == own;
        if let Some(choice) = all.iter_mut().find(is_same) {
            choice.is_read = true;
            let other = choice.selected.as_ref()?;
            return Some(match form {
                Form::Sent => other.sent.clone(),
                Form::Decoded => other.decoded.clone(),
            });
        }

        let others = alternatives(&values_of(variable, own, request)?, own);
        if !others.is_empty() {
            all.push(Choice {
                variable: variable.clone(),
                own: own.to_vec(),
                selected: None,
                alike: others,
                different: Vec::new(),
                is_read: true,
                is_copied: false,
            });
        }
        None
    }
}

/// `None` if the variable has only the value `own`.
fn values_of<'a>(
    variable: &Variable,
    own: &'a [u8],
    request: &RequestValues<'a>,
) -> Option<Values<'a>> {
    let also = |decoded: &[u8]| {
        let mut occurrence = Occurrence::new(own);
        occurrence.add(decoded);
        Values::single(occurrence)
    };

    Some(match variable {
        Variable::Method if request.method == Method::HEAD => also(b"GET"),
        Variable::Query if own.contains(&b'%') => also(&unreserved_decoded(own)),
        Variable::HttpHost if request.http_host != request.host => {
            Values::single(field_value(&HOST, own))
        }
        Variable::Argument(name) => Values::of_parameter(request.query(), name),
        Variable::Cookie(name) => Values::of_cookie(request.headers, name),
        // The variable names both `a-b` and `a_b`, so neither is an unusual spelling.
        Variable::Field(name) => Values {
            may_be_absent: false,
            ..Values::of_field(request.headers, name, request.has_underscores)
        },
        _ => return None,
    })
}

/// The distinct readings besides `own`.
fn alternatives(values: &Values<'_>, own: &[u8]) -> Vec<Alternative> {
    let absent = values.may_be_absent.then(|| Occurrence::new(Vec::new()));

    let mut others = Vec::new();
    for occurrence in values.occurrences.iter().chain(&absent) {
        for form in occurrence.forms().filter(|form| *form != own) {
            if work::spend(cost_of(&occurrence.sent) + cost_of(form)) {
                others.push(Alternative {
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
