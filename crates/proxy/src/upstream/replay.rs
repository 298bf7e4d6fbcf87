//! Keeps a request body until the response head, so that another attempt can send it again.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use portcullis_http::http2::pieces::Pieces;

use crate::exchange::body_error::RequestBodyError;
use crate::exchange::upload_body::UploadBody;

/// A request is not retried once more than this many body bytes were read, unless the body is fully
/// buffered. For HTTP/2 backends, the last piece does not count.
pub const MAX_KEPT: usize = 64 << 10;
/// [`AttemptBody::read_ahead`] stops after this many bytes.
const READ_AHEAD: usize = 16 << 10;

/// A request body that all attempts share, or `None` without a body. Dropping it releases the kept
/// data.
#[derive(Default)]
pub struct Replay<B>(Option<Rc<RefCell<ReplaySource<B>>>>);

/// The body for one attempt: the kept data, then the rest from the client. The default is empty.
pub struct AttemptBody<B>(Option<Rc<RefCell<ReplaySource<B>>>>);

struct ReplaySource<B> {
    body: B,
    has_ended: bool,
    kept: KeptBody<B>,
    /// Only the pieces before the last one count towards [`MAX_KEPT`].
    counts_sent: bool,
    /// The part of `kept` that the current attempt has not read.
    unread: BufferedFrames,
}

/// How the data that was read from the body is kept for a retry.
enum KeptBody<B> {
    Copy(BufferedFrames),
    /// A duplicate of the whole body, which is itself never read.
    Whole(B),
    /// The body was too large, or reading it failed.
    Lost,
}

#[derive(Clone, Default)]
struct BufferedFrames {
    data: Pieces,
    trailers: Option<Box<HeaderMap>>,
}

impl<B: UploadBody> Replay<B> {
    #[inline]
    pub fn new(body: B) -> Self {
        if body.is_end_stream() {
            return Self(None);
        }
        let kept = body.duplicate().map_or_else(
            || KeptBody::Copy(BufferedFrames::default()),
            KeptBody::Whole,
        );
        let source = ReplaySource {
            body,
            has_ended: false,
            kept,
            counts_sent: false,
            unread: BufferedFrames::default(),
        };
        Self(Some(Rc::new(RefCell::new(source))))
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether the client has sent the whole body.
    pub fn has_arrived(&self) -> bool {
        let Some(source) = &self.0 else {
            return true;
        };
        source.try_borrow().is_ok_and(|source| {
            source.has_ended
                || source.body.is_end_stream()
                || matches!(source.kept, KeptBody::Whole(_))
        })
    }

    /// See [`UploadBody::is_abandoned`].
    pub fn is_abandoned(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|source| source.borrow().body.is_abandoned())
    }

    /// Whether another attempt would get the whole body.
    pub fn is_possible(&self) -> bool {
        self.0
            .as_ref()
            .is_none_or(|source| !matches!(source.borrow().kept, KeptBody::Lost))
    }

    /// Returns the body for a new attempt. [`Self::is_possible`] must hold, and the previous
    /// attempt must no longer read its body.
    #[inline]
    pub fn start(&self) -> AttemptBody<B> {
        if let Some(source) = &self.0 {
            source.borrow_mut().rewind();
        }
        AttemptBody(self.0.clone())
    }
}

impl<B> Drop for Replay<B> {
    fn drop(&mut self) {
        if let Some(source) = &self.0 {
            source.borrow_mut().kept = KeptBody::Lost;
        }
    }
}

impl<B: UploadBody> ReplaySource<B> {
    fn rewind(&mut self) {
        match &self.kept {
            KeptBody::Copy(kept) if !kept.is_empty() => self.unread = kept.clone(),
            KeptBody::Whole(whole) => {
                self.body = whole.duplicate().unwrap_or_default();
                self.has_ended = false;
                self.unread = BufferedFrames::default();
            }
            KeptBody::Copy(_) | KeptBody::Lost => {}
        }
    }

    fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, RequestBodyError>>> {
        if let Some(frame) = self.unread.pop() {
            return Poll::Ready(Some(Ok(frame)));
        }
        if self.has_ended {
            return Poll::Ready(None);
        }

        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        match &frame {
            Some(Ok(frame)) => self.keep(frame),
            Some(Err(_)) => self.kept = KeptBody::Lost,
            None => self.has_ended = true,
        }
        Poll::Ready(frame)
    }

    /// Buffers the frames that have already arrived. Returns the length if they are the whole body.
    fn read_ahead(&mut self, cx: &mut Context<'_>) -> Result<Option<u64>, RequestBodyError> {
        while !self.has_ended && !self.body.is_end_stream() {
            if self.unread.data.len() > READ_AHEAD {
                return Ok(None);
            }
            match Pin::new(&mut self.body).poll_frame(cx) {
                Poll::Pending => return Ok(None),
                Poll::Ready(None) => self.has_ended = true,
                // The frame is kept whatever its size, because no backend has it yet.
                Poll::Ready(Some(Ok(frame))) => {
                    self.unread.push(&frame);
                    if let KeptBody::Copy(kept) = &mut self.kept {
                        kept.push(&frame);
                    }
                }
                Poll::Ready(Some(Err(error))) => {
                    self.kept = KeptBody::Lost;
                    return Err(error);
                }
            }
        }
        Ok(Some(self.unread.data.len() as u64))
    }

    fn keep(&mut self, frame: &Frame<Bytes>) {
        let KeptBody::Copy(kept) = &mut self.kept else {
            return;
        };
        if let Some(data) = frame.data_ref() {
            let counted = if self.counts_sent { 0 } else { data.len() };
            if kept.data.len() + counted > MAX_KEPT {
                self.kept = KeptBody::Lost;
                return;
            }
        }
        kept.push(frame);
    }

    fn is_end_stream(&self) -> bool {
        self.unread.is_empty() && (self.has_ended || self.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let left = self.body.size_hint().exact();
        let length = left.map(|left| left.saturating_add(self.unread.data.len() as u64));
        length.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

impl BufferedFrames {
    fn is_empty(&self) -> bool {
        self.data.is_empty() && self.trailers.is_none()
    }

    fn push(&mut self, frame: &Frame<Bytes>) {
        match frame.data_ref() {
            Some(data) => self.data.push(data),
            None => self.trailers = frame.trailers_ref().cloned().map(Box::new),
        }
    }

    fn pop(&mut self) -> Option<Frame<Bytes>> {
        self.data.pop().map(Frame::data).or_else(|| {
            self.trailers
                .take()
                .map(|trailers| Frame::trailers(*trailers))
        })
    }
}

impl<B: UploadBody> AttemptBody<B> {
    /// Also keeps the piece that waits for flow control. An HTTP/2 server with the default window
    /// can then refuse a request of any size.
    pub fn keep_unsent(&self) {
        if let Some(source) = &self.0 {
            source.borrow_mut().counts_sent = true;
        }
    }

    /// Buffers the part of the body that has already arrived, without waiting. Returns the length
    /// if that is the whole body.
    pub fn read_ahead(&self, cx: &mut Context<'_>) -> Result<Option<u64>, RequestBodyError> {
        self.0
            .as_ref()
            .map_or(Ok(Some(0)), |source| source.borrow_mut().read_ahead(cx))
    }
}

impl<B> Default for AttemptBody<B> {
    fn default() -> Self {
        Self(None)
    }
}

impl<B: UploadBody> Body for AttemptBody<B> {
    type Data = Bytes;
    type Error = RequestBodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, RequestBodyError>>> {
        self.0.as_ref().map_or(Poll::Ready(None), |source| {
            source.borrow_mut().poll_frame(cx)
        })
    }

    #[inline]
    fn is_end_stream(&self) -> bool {
        self.0
            .as_ref()
            .is_none_or(|source| source.borrow().is_end_stream())
    }

    #[inline]
    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |source| {
            source.borrow().size_hint()
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use futures_util::FutureExt;
    use http_body_util::BodyExt;

    use super::*;

    #[derive(Default)]
    struct Scripted(VecDeque<Result<Frame<Bytes>, RequestBodyError>>);

    impl UploadBody for Scripted {}

    impl Body for Scripted {
        type Data = Bytes;
        type Error = RequestBodyError;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, RequestBodyError>>> {
            Poll::Ready(self.0.pop_front())
        }
    }

    fn of(pieces: &[Bytes]) -> Scripted {
        Scripted(pieces.iter().cloned().map(Frame::data).map(Ok).collect())
    }

    #[test]
    fn each_attempt_gets_the_whole_body() {
        let pieces = [vec![b'a'; 3], vec![b'b'; 20_000], vec![b'c'; 5]].map(Bytes::from);
        let trailers = HeaderMap::from_iter([(http::header::ETAG, "1".parse().unwrap())]);
        for (first, second) in (0..6).flat_map(|first| (0..6).map(move |second| (first, second))) {
            let mut body = of(&pieces);
            body.0.push_back(Ok(Frame::trailers(trailers.clone())));
            let replay = Replay::new(body);
            for frames in [first, second] {
                let mut attempt = replay.start();
                (0..frames).for_each(|_| drop(attempt.frame().now_or_never()));
            }
            let last = replay.start();
            drop(replay);
            let whole = last.collect().now_or_never().unwrap().unwrap();
            assert_eq!(whole.trailers(), Some(&trailers), "{first} {second}");
            assert!(whole.to_bytes() == pieces.concat(), "{first} {second}");
        }
    }

    #[test]
    fn a_large_or_broken_body_is_not_replayed() {
        let largest = Bytes::from(vec![0; MAX_KEPT]);
        let broken = Scripted([Err(RequestBodyError::Chunk)].into());
        let (fits, exceeds) = (
            of(std::slice::from_ref(&largest)),
            of(&[largest, "x".into()]),
        );
        for (body, expected) in [(fits, true), (exceeds, false), (broken, false)] {
            let replay = Replay::new(body);
            drop(replay.start().collect().now_or_never());
            assert_eq!(replay.is_possible(), expected);
        }
    }

    #[test]
    fn kept_data_is_released_while_the_body_continues() {
        let data = Bytes::from(vec![0; MAX_KEPT]);
        let replay = Replay::new(of(std::slice::from_ref(&data)));
        let mut attempt = replay.start();
        drop(attempt.frame().now_or_never());
        assert!(!data.is_unique());
        drop(replay);
        assert!(data.is_unique());
    }
}
