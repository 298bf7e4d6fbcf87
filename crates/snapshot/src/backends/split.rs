//! Backends that share the requests of a route by weight.

use std::fmt;
use std::sync::Arc;

/// A weighted choice among routes, one for each backend of a rule.
pub struct Split<T> {
    /// The routes, each with the cumulative weight up to and including its own.
    legs: Box<[(u64, Arc<T>)]>,
    /// A backend has filters that respond before access control, so the backend is selected
    /// together with the route.
    pub is_early: bool,
}

impl<T> Split<T> {
    /// Returns `None` if all weights are zero. A backend with weight zero is never selected.
    pub fn new(legs: impl IntoIterator<Item = (u32, Arc<T>)>, is_early: bool) -> Option<Self> {
        let mut total = 0;
        let mut summed = Vec::new();
        for (weight, route) in legs {
            total += u64::from(weight);
            summed.push((total, route));
        }

        (total > 0).then(|| Self {
            legs: summed.into(),
            is_early,
        })
    }

    /// Selects a route at random, by weight.
    pub fn choose(&self) -> Option<&Arc<T>> {
        let (total, _) = self.legs.last()?;
        self.at(fastrand::u64(0..*total))
    }

    /// Like [`Self::choose`], but only among the routes that satisfy `is_fit`.
    #[cold]
    pub fn choose_among(&self, is_fit: impl Fn(&T) -> bool) -> Option<&Arc<T>> {
        // This is reservoir sampling, which calls `is_fit` only once for each route.
        let mut total = 0;
        let mut chosen = None;
        for (route, weight) in self.routes().zip(self.weights()) {
            if weight > 0 && is_fit(route) {
                total += weight;
                if fastrand::u64(..total) < weight {
                    chosen = Some(route);
                }
            }
        }
        chosen
    }

    /// Selects a route by weight, always the same one for a key.
    pub fn for_key(&self, key: u64) -> Option<&Arc<T>> {
        let (total, _) = self.legs.last()?;
        self.at(key.checked_rem(*total)?)
    }

    fn at(&self, position: u64) -> Option<&Arc<T>> {
        self.legs
            .iter()
            .find(|(until, _)| position < *until)
            .map(|(_, route)| route)
    }

    pub fn routes(&self) -> impl Iterator<Item = &Arc<T>> {
        self.legs.iter().map(|(_, route)| route)
    }

    /// Returns the weights in the order of [`routes`](Self::routes).
    pub fn weights(&self) -> impl Iterator<Item = u64> {
        self.legs.iter().scan(0, |start, (until, _)| {
            Some(until - std::mem::replace(start, *until))
        })
    }
}

/// One backend's weight range in a [`Split`], used for session persistence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct WeightedShare {
    /// The sum of the weights of the earlier backends.
    pub start: u64,
    pub weight: u32,
    pub total: u64,
    /// The number of earlier backends with the same Service and port, which differ in their
    /// filters.
    pub repetition: u32,
}

impl WeightedShare {
    /// Returns a random key for which [`Split::for_key`] selects this backend.
    pub fn draw_key(&self) -> u64 {
        let total = self.total.max(1);
        let position = self.start + u64::from(fastrand::u32(..self.weight.max(1)));
        (fastrand::u64(..u64::MAX / total) * total).saturating_add(position)
    }
}

/// Compares routes by pointer.
impl<T> PartialEq for Split<T> {
    fn eq(&self, other: &Self) -> bool {
        self.legs.len() == other.legs.len()
            && self
                .legs
                .iter()
                .zip(&other.legs)
                .all(|(a, b)| a.0 == b.0 && Arc::ptr_eq(&a.1, &b.1))
    }
}

impl<T> Eq for Split<T> {}

impl<T> fmt::Debug for Split<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.legs.iter().map(|(until, _)| until))
            .finish()
    }
}
