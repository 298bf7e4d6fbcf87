//! The resources that budgets count, and their limits. A new measure needs a row here, and must be
//! counted in `Version::measure`.

use std::ops::{Index, IndexMut};

use super::{FileBudget, MAX_ROUTES, ObjectRefusal};
use crate::routes::path_patterns::MAX_PATTERN_TEXT;
use portcullis_base::diagnostics::Reason;

/// A resource whose use is limited per object and per namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BudgetMeasure {
    /// Bytes of regular expressions, which determine the time to parse them.
    PatternText,
    /// Bytes of compiled automata, which determine the time to build them.
    PatternMemory,
    /// Copies of rules, for aliases, hostnames and backends, and hosts without paths.
    Routes,
    /// Ports of one Service. Each port has its own copy of the endpoints.
    ServicePorts,
}

/// The limits for one [`BudgetMeasure`], and the wording for reporting an excess.
pub struct BudgetLimit {
    pub object: usize,
    /// The limit for the sum of a namespace's versions in use, or `None` if it is unlimited.
    pub namespace: Option<usize>,
    /// How much of the measure is one `unit` in messages.
    unit_size: usize,
    unit: &'static str,
    field: &'static str,
    repair: &'static str,
}

impl BudgetMeasure {
    const ALL: [Self; 4] = [
        Self::PatternText,
        Self::PatternMemory,
        Self::Routes,
        Self::ServicePorts,
    ];

    /// Returns how much of this measure one object and one namespace may use.
    pub const fn limit(self) -> BudgetLimit {
        match self {
            Self::PatternText => BudgetLimit {
                object: MAX_PATTERN_TEXT,
                namespace: Some(1 << 20),
                unit_size: 1 << 10,
                unit: "KiB of regular expressions",
                field: "spec.rules",
                repair: "Use fewer or shorter expressions in paths, matches and options.",
            },
            Self::Routes => BudgetLimit {
                object: MAX_ROUTES,
                namespace: Some(75_000),
                unit_size: 1,
                unit: "routes (paths plus 4 for each alias, 5 for each host that is redirected or \
                       has no paths, or matches times hostnames times backends)",
                field: "spec.rules",
                repair: "Use a wildcard instead of many names, or fewer paths.",
            },
            Self::ServicePorts => BudgetLimit {
                object: 100,
                namespace: None,
                unit_size: 1,
                unit: "ports of one Service",
                field: "spec.rules",
                repair: "Move some of the rules to another object.",
            },
            Self::PatternMemory => BudgetLimit {
                object: 48 << 20,
                namespace: Some(80 << 20),
                unit_size: 1 << 20,
                unit: "MiB for compiled regular expressions",
                field: "spec.rules",
                repair: "Use fewer expressions in paths, matches and options, and + or * \
                         instead of {n,m}.",
            },
        }
    }
}

impl BudgetLimit {
    fn refusal(&self, subject: &str, limit: usize) -> ObjectRefusal {
        let unit = self.unit;
        let number = limit / self.unit_size;
        let message = format!(
            "{subject} exceeds the limit of {number} {unit}. {}",
            self.repair
        );
        ObjectRefusal {
            reason: Reason::OverBudget,
            field: self.field,
            message,
        }
    }
}

/// An amount of each measure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cost([usize; BudgetMeasure::ALL.len()]);

impl Cost {
    pub fn check_object(self) -> Result<(), ObjectRefusal> {
        for measure in BudgetMeasure::ALL {
            let limit = measure.limit();
            if self[measure] > limit.object {
                return Err(limit.refusal("The object", limit.object));
            }
        }
        Ok(())
    }

    pub fn check_namespace(self) -> Result<(), ObjectRefusal> {
        self.check_sum("With this object, its namespace", |amount| amount)
    }

    pub fn check_file(self, file: FileBudget) -> Result<(), ObjectRefusal> {
        self.check_sum("With this object, its file", |amount| file.limit(amount))
    }

    fn check_sum(self, subject: &str, scale: impl Fn(usize) -> usize) -> Result<(), ObjectRefusal> {
        for measure in BudgetMeasure::ALL {
            let limit = measure.limit();
            if let Some(amount) = limit.namespace.map(&scale)
                && self[measure] > amount
            {
                return Err(limit.refusal(subject, amount));
            }
        }
        Ok(())
    }

    /// Returns the cost without the measures that have no namespace limit.
    pub fn namespace_share(self) -> Self {
        Self(
            BudgetMeasure::ALL
                .map(|measure| measure.limit().namespace.map_or(0, |_| self[measure])),
        )
    }

    /// Returns whether any amount is greater than in `other`.
    pub fn exceeds(self, other: Self) -> bool {
        BudgetMeasure::ALL
            .into_iter()
            .any(|measure| self[measure] > other[measure])
    }

    /// Returns this total with `old` subtracted and `new` added.
    pub fn replacing(self, old: Self, new: Self) -> Self {
        Self(BudgetMeasure::ALL.map(|measure| self[measure] - old[measure] + new[measure]))
    }
}

impl Index<BudgetMeasure> for Cost {
    type Output = usize;

    fn index(&self, measure: BudgetMeasure) -> &usize {
        &self.0[measure as usize]
    }
}

impl IndexMut<BudgetMeasure> for Cost {
    fn index_mut(&mut self, measure: BudgetMeasure) -> &mut usize {
        &mut self.0[measure as usize]
    }
}
