//! Interface for request bodies.

use bytes::Bytes;
use http_body::Body;

use crate::exchange::body_error::RequestBodyError;

/// The default is an empty body.
pub trait UploadBody: Body<Data = Bytes, Error = RequestBodyError> + Default + Unpin + 'static {
    /// Makes a body that has arrived completely keep its data while it is read. Returns `false` for other bodies.
    fn keep(&mut self) -> bool {
        false
    }

    /// Returns to the start of a kept body.
    fn rewind(&mut self) {}

    /// Ends [`Self::keep`].
    fn release(&mut self) {}
}
