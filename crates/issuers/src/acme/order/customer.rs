//! The step of an order that only customer domains have.

use super::{Attempt, refused};
use crate::acme::failure::{Cause, OrderFailure};
use crate::acme::subject::Subject;

/// Failed renewals of a customer domain after which a refusal ends it. They take hours, so that a
/// short fault of the service costs no customer the certificate.
const MAX_REFUSALS: usize = 6;

impl Attempt<'_> {
    /// Has a customer domain approved again before a renewal. Its first certificate follows an
    /// approval anyway.
    pub(super) async fn confirm_customer(&self) -> Result<(), OrderFailure> {
        let Self { client, job, .. } = *self;
        let is_renewal = job.request.is_customer()
            && job
                .seen
                .as_ref()
                .is_some_and(|record| record.newest().is_some());
        if !is_renewal {
            return Ok(());
        }
        let (Some(ask), Subject::Name(name)) = (&client.ask, &job.subject) else {
            return Ok(());
        };

        let is_approved = ask
            .approves(name)
            .await
            .map_err(|error| refused(error.context("acme-ask-url")))?;
        if is_approved {
            return Ok(());
        }

        // A short fault of the service must not cost a customer the certificate, so the approval
        // only ends after several failed renewals.
        let failures = self.last_failure().map_or(0, |failure| failure.count);
        if failures < MAX_REFUSALS {
            return Err(OrderFailure::new(
                Cause::Refused,
                "acme-ask-url does not approve it",
            ));
        }
        self.advance(|record| record.approved = None).await?;
        Err(OrderFailure::new(
            Cause::Refused,
            "acme-ask-url does not approve it: it is no longer a customer domain",
        ))
    }
}
