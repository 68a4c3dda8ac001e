//! The body of a response: either complete bytes, or a stream.

use std::cell::Cell;
use std::convert::Infallible;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::stream::LocalBoxStream;
use futures_util::{Stream, StreamExt};
use hyper::body::{Frame, SizeHint};

use crate::activity::{Activity, Busy};

/// The most bytes passed to hyper at a time. They are limited because hyper copies them.
const PIECE_BYTES: usize = 64 << 10;

pub struct Body {
    kind: Kind,
    activity: Option<Rc<Activity>>,
}

enum Kind {
    Whole(Bytes),
    Talk(LocalBoxStream<'static, Bytes>, Option<Busy>),
    Pieces(LocalBoxStream<'static, Bytes>, Rc<Cell<bool>>),
}

impl Body {
    pub fn whole(bytes: Bytes) -> Body {
        Body { kind: Kind::Whole(bytes), activity: None }
    }

    /// A body whose pieces are sent as they arrive, such as one line for each answer of a call.
    pub fn talk(talk: impl Stream<Item = Bytes> + 'static) -> Body {
        Body { kind: Kind::Talk(talk.boxed_local(), None), activity: None }
    }

    /// One long answer in pieces. Unlike with `talk`, the connection is not kept open for a client
    /// that does not read. If `has_failed` is set when the pieces end, the transfer is aborted.
    pub fn pieces(pieces: impl Stream<Item = Bytes> + 'static, has_failed: Rc<Cell<bool>>) -> Body {
        Body { kind: Kind::Pieces(pieces.boxed_local(), has_failed), activity: None }
    }

    /// Whether the body was cut short, so that the client must not take it for complete.
    pub fn has_failed(&self) -> bool {
        matches!(&self.kind, Kind::Pieces(_, has_failed) if has_failed.get())
    }

    /// Whether the body is a complete buffer, and not a stream.
    pub fn is_whole(&self) -> bool {
        matches!(self.kind, Kind::Whole(_))
    }

    /// The complete body, or the next line or piece; `None` at the end.
    pub async fn line(&mut self) -> Option<Bytes> {
        match &mut self.kind {
            Kind::Whole(bytes) => Some(std::mem::take(bytes)).filter(|bytes| !bytes.is_empty()),
            Kind::Talk(talk, _) | Kind::Pieces(talk, _) => talk.next().await,
        }
    }

    /// Reports to `activity` while the body is sent, so that the connection does not count as idle.
    pub fn noted(mut self, activity: &Rc<Activity>) -> Body {
        if let Kind::Talk(_, busy) = &mut self.kind {
            *busy = Some(Busy::new(activity));
        }
        self.activity = Some(activity.clone());
        self
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(activity) = &self.activity {
            activity.advance();
        }
        let piece = match &mut self.kind {
            Kind::Whole(bytes) => {
                let piece = bytes.split_to(bytes.len().min(PIECE_BYTES));
                Some(piece).filter(|piece| !piece.is_empty())
            }
            Kind::Talk(talk, _) | Kind::Pieces(talk, _) => ready!(talk.poll_next_unpin(cx)),
        };
        if piece.is_none()
            && self.has_failed()
            && let Some(activity) = &self.activity
        {
            activity.break_off();
            return Poll::Pending;
        }
        Poll::Ready(piece.map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(&self.kind, Kind::Whole(bytes) if bytes.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        match &self.kind {
            Kind::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Kind::Talk(..) | Kind::Pieces(..) => SizeHint::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use http_body_util::BodyExt;

    use super::*;

    #[test]
    fn a_body_that_has_failed_closes_the_connection_instead_of_ending() {
        for has_failed in [false, true] {
            let activity = Rc::new(Activity::default());
            let pieces = futures_util::stream::iter([Bytes::from("{")]);
            let body = Body::pieces(pieces, Rc::new(Cell::new(has_failed))).noted(&activity);
            assert_eq!(BodyExt::collect(body).now_or_never().is_none(), has_failed);
            assert_eq!(activity.broken_off().now_or_never().is_some(), has_failed);
        }
    }
}
