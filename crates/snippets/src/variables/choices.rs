//! Steps through the readings of the variables that the conditions of a script depend on.
//!
//! The first run has the values of nginx, and notes each variable that a backend could read
//! differently. Each [`Choices::advance`] then selects another combination for a further run.

use std::cell::{Cell, RefCell};

use http::Method;
use http::header::HOST;
use portcullis_base::work;

use super::{RequestValues, Variable};
use crate::readings::decoding::unreserved_decoded;
use crate::readings::{Occurrence, Values, cost_of, field_value};

/// Work units to prepare a further run. A request can therefore cause at most 800.
const RUN_COST: usize = 10_000;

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
    others: Vec<Alternative>,
    /// An index of `others`, or `None` for `own`.
    selected: Option<usize>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Alternative {
    sent: Vec<u8>,
    decoded: Vec<u8>,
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
    /// Whether all backends agree on the variables that were read.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.all.borrow().is_empty()
    }

    /// Selects the next combination. Returns `false` after the last one, or if the [`work`]
    /// allowance is exhausted, which the caller must check.
    pub fn advance(&self) -> bool {
        self.is_repeated.set(true);

        // Later variables are forgotten, because another value can lead to other statements.
        let mut all = self.all.borrow_mut();
        while let Some(last) = all.last_mut() {
            let next = last.selected.map_or(0, |index| index + 1);
            if next < last.others.len() {
                last.selected = Some(next);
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
        let is_same = |choice: &&Choice| choice.variable == *variable && choice.own == own;
        if let Some(choice) = all.iter().find(is_same) {
            let other = choice.others.get(choice.selected?)?;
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
                others,
                selected: None,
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
