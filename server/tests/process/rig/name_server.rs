//! A name server for tests: it has SRV records and answers on a free port of this machine.
//!
//! Worked example: `NameServer::start(&[("_etcd-client._tcp.test", 0, 0, 2379, "localhost")])` has
//! a record for one host. For names that begin with `_cut.`, the answer over UDP is truncated and
//! only the one over TCP is complete, as for long answers. Names that begin with `_lost.` get no
//! answer.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::str::FromStr;
use std::sync::Arc;
use std::thread;

use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Name};
use domain::rdata::Srv;

/// Name, priority, weight, port, target.
pub(crate) type Row = (String, u16, u16, u16, String);

/// The name server. Its threads end with the process.
pub(crate) struct NameServer {
    pub address: SocketAddr,
}

impl NameServer {
    pub(crate) fn start(rows: &[(&str, u16, u16, u16, &str)]) -> NameServer {
        let own = rows.iter().map(|(name, priority, weight, port, target)| {
            (name.to_string(), *priority, *weight, *port, target.to_string())
        });
        let rows: Arc<[Row]> = own.collect();
        let (datagrams, streams) = sockets();
        let address = datagrams.local_addr().expect("it is bound");
        let own = rows.clone();
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok((count, from)) = datagrams.recv_from(&mut buffer) {
                if let Some(answer) = answer(&buffer[..count], &own, true) {
                    // Sending fails if the client has gone.
                    drop(datagrams.send_to(&answer, from));
                }
            }
        });
        thread::spawn(move || {
            for mut stream in streams.incoming().flatten() {
                let (mut length, mut question) = ([0; 2], Vec::new());
                while stream.read_exact(&mut length).is_ok() {
                    question.resize(usize::from(u16::from_be_bytes(length)), 0);
                    let read = stream.read_exact(&mut question);
                    let Some(answer) = read.ok().and_then(|()| answer(&question, &rows, false))
                    else {
                        break;
                    };
                    let length = u16::try_from(answer.len()).expect("it fits").to_be_bytes();
                    drop(stream.write_all(&[&length[..], &answer].concat()));
                }
            }
        });
        NameServer { address }
    }
}

/// Opens both sockets on the same port.
fn sockets() -> (UdpSocket, TcpListener) {
    loop {
        let datagrams = UdpSocket::bind("127.0.0.1:0").expect("a port is free");
        let address = datagrams.local_addr().expect("it is bound");
        if let Ok(streams) = TcpListener::bind(address) {
            return (datagrams, streams);
        }
    }
}

fn answer(question: &[u8], rows: &[Row], is_datagram: bool) -> Option<Vec<u8>> {
    let message = Message::from_octets(question).ok()?;
    let name = message.sole_question().ok()?.qname().to_string();
    if name.starts_with("_lost.") {
        return None;
    }
    let cut = is_datagram && name.starts_with("_cut.");
    let found: Vec<&Row> = rows.iter().filter(|row| row.0 == name).collect();
    let code = if found.is_empty() { Rcode::NXDOMAIN } else { Rcode::NOERROR };
    let mut answer = MessageBuilder::new_vec().start_answer(&message, code).ok()?;
    answer.header_mut().set_tc(cut);
    for (name, priority, weight, port, target) in found.into_iter().skip(usize::from(cut)) {
        let [name, target] = [name, target].map(|name| Name::<Vec<u8>>::from_str(name));
        let record = Srv::new(*priority, *weight, *port, target.ok()?);
        answer.push((name.ok()?, 60, record)).ok()?;
    }
    Some(answer.finish())
}
