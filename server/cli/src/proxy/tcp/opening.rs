//! Begins a forwarded connection, and skips a member that accepts the connection but stays silent.
//!
//! A member that serves no clients keeps its port open (`server/member/src/reception.rs`). A client that knows only
//! the gateway would wait there for its whole timeout.
//!
//! Laws:
//!  1. The *opening* of a connection is the preface of HTTP/2, or the first record of TLS. It contains no request,
//!     so several members may get it. All other bytes go to one member.
//!  2. If the chosen member is silent for [`HEAD_START`], all others get the opening at the same time. The
//!     first member that answers gets the connection, whatever its priority. If none does, the chosen one keeps it.
//!
//! Worked example: b has a full disk, and it is b's turn. The gateway sends b the preface, and 250 ms later sends it
//! to a. The client gets the greeting of a.

use std::io;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use holdfast_net::runtime::socket::Socket;
use holdfast_net::sniff::{PREFACE, Sniffed, sniff};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::{Gateway, Member};

const HEAD_START: Duration = Duration::from_millis(250);

/// How long the other members may take to accept a connection and send their first bytes.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// The bytes of a TLS record's header. The last two are the length of the rest.
const RECORD_HEADER: usize = 5;

impl Gateway {
    /// Exchanges the first bytes, and returns the connection to the member that will serve the
    /// client. All bytes that were read are forwarded.
    pub(super) async fn open(
        &self,
        client: &mut Socket,
        (chosen, mut member): (&Member, Socket),
    ) -> io::Result<Socket> {
        let (mut said, mut answer) = (Vec::with_capacity(4096), Vec::with_capacity(4096));
        let length = loop {
            if let Some(length) = opening_length(&said) {
                break length;
            }
            tokio::select! {
                biased;
                read = client.read_buf(&mut said) => if read? == 0 { break 0 },
                read = member.read_buf(&mut answer) => break read.map(|_| 0)?,
            }
        };
        let (opening, rest) = said.split_at(length);
        if length > 0 {
            member.write_all(opening).await?;
            tokio::select! {
                biased;
                read = member.read_buf(&mut answer) => drop(read?),
                other = self.ask_others(chosen, opening) => if let Some(other) = other {
                    (member, answer) = other;
                },
            }
        }
        client.write_all(&answer).await?;
        member.write_all(rest).await?;
        Ok(member)
    }

    /// Sends the client's first bytes to all other members (law 2). Returns the connection to the
    /// first member that answers, and the bytes of its answer.
    async fn ask_others(&self, chosen: &Member, opening: &[u8]) -> Option<(Socket, Vec<u8>)> {
        let is_other = |member: &&Member| !member.is_down.get() && !std::ptr::eq(*member, chosen);
        let ask = async |other: &Member| {
            let (mut socket, mut answer) = (self.dial(other).await.ok()?, Vec::new());
            socket.write_all(opening).await.ok()?;
            (socket.read_buf(&mut answer).await.ok()? > 0).then_some((socket, answer))
        };
        sleep(HEAD_START).await;
        let others = self.members.iter().filter(is_other);
        let mut asked: FuturesUnordered<_> =
            others.map(|other| timeout(ANSWER_TIME, ask(other))).collect();
        while let Some(result) = asked.next().await {
            if let Ok(Some(answered)) = result {
                return Some(answered);
            }
        }
        None
    }
}

/// The length of the HTTP/2 preface or of the first TLS record; 0 for other protocols. `None` while
/// bytes are missing.
fn opening_length(said: &[u8]) -> Option<usize> {
    match sniff(said) {
        Sniffed::More => None,
        Sniffed::Http2 => Some(PREFACE.len()),
        Sniffed::Tls => {
            let &[.., high, low] = said.first_chunk::<RECORD_HEADER>()?;
            let length = RECORD_HEADER + usize::from(u16::from_be_bytes([high, low]));
            (length <= said.len()).then_some(length)
        }
        Sniffed::Http1 | Sniffed::Garbage => Some(0),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::support::rng::Rng;

    use super::*;

    #[tokio::test]
    async fn the_other_members_are_asked_at_the_same_time() {
        let bind = || tokio::net::TcpListener::bind("127.0.0.1:0");
        let listeners = [bind().await, bind().await].map(|bound| bound.expect("a port is free"));
        let mut gateway = super::super::tests::gateway(&[(0, 0); 3]);
        for (member, listener) in gateway.members[1..].iter_mut().zip(&listeners) {
            member.address = listener.local_addr().expect("it is bound").to_string();
        }
        // The first member answers only when the second one has a connection, too.
        let members = async {
            let (mut first, _) = listeners[0].accept().await.expect("it is asked");
            let silent = listeners[1].accept().await.expect("it is asked");
            first.write_all(b"!").await.expect("the gateway waits");
            (first, silent)
        };
        let (answered, _sockets) =
            tokio::join!(gateway.ask_others(&gateway.members[0], b"opening"), members);
        assert_eq!(answered.map(|(_, answer)| answer), Some(b"!".to_vec()));
    }

    #[test]
    fn the_opening_bytes_of_a_connection_contain_no_request() {
        assert_eq!(opening_length(&[&PREFACE[..], b"a call"].concat()), Some(PREFACE.len()));
        assert_eq!(opening_length(b"\x16\x03\x01\x00\x02hi and more"), Some(7));
        assert_eq!(opening_length(b"\x16\x03\x01\x00\x02h"), None);
        assert_eq!(opening_length(b"POST /v3/kv/put"), Some(0));
    }

    #[test]
    fn later_bytes_do_not_change_the_length_of_an_opening() {
        let rng = &mut Rng::new(1);
        for start in [&PREFACE[..], b"\x16\x03\x01\x00", b"GET", b""].repeat(200) {
            let mut said = start[..rng.below(start.len() as u64 + 1) as usize].to_vec();
            said.extend((0..300).map(|_| rng.next() as u8));
            let mut decided =
                (0..=said.len()).filter_map(|end| Some((opening_length(&said[..end])?, end)));
            if let Some((length, end)) = decided.next() {
                assert!(length <= end && decided.all(|(later, _)| later == length), "{said:?}");
            }
        }
    }
}
