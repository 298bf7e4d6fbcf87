//! OpenTelemetry traces (`docs/adr/0033-traces-without-the-sdk.md`). Workers queue one span per
//! sampled request, and a task on the control runtime exports them in batches.

mod collector;
pub mod context;
pub mod export;
pub mod otlp;
pub(crate) mod reply;
