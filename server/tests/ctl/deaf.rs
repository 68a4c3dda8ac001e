//! A mock server that behaves like a member without a quorum. It pretends to grant and revoke
//! leases, and answers no other call except puts. It refuses the first two puts of a connection, as
//! if users had changed meanwhile.
//!
//! Worked example: `lock door` gets a lease from it, sends the transaction that should acquire the
//! lock, and waits.

use std::cell::RefCell;
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::time::Instant;
use holdfast_net::call::{Code, FromClient, GrpcStatus, Method, Reply};
use holdfast_net::grpc::{GrpcOptions, Services, Sleep, Streams, Timer, serve};
use holdfast_net::proto::etcdserverpb as pb;
use prost::Message;
use tokio::runtime::Builder;
use tokio::task::{LocalSet, spawn_local};

/// The mock server. It runs as long as the test's process.
pub(crate) struct Deaf {
    pub url: String,
    /// The methods that were called and not answered.
    pub calls: Receiver<Method>,
}

impl Deaf {
    pub(crate) fn start() -> Deaf {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        listener.set_nonblocking(true).expect("a socket can be");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let (told, calls) = channel();
        std::thread::spawn(move || {
            let runtime = Builder::new_current_thread().enable_all().build().expect("it starts");
            LocalSet::new().block_on(&runtime, accept(listener, told));
        });
        Deaf { url, calls }
    }
}

async fn accept(listener: TcpListener, told: Sender<Method>) {
    let listener = tokio::net::TcpListener::from_std(listener).expect("the runtime takes it");
    while let Ok((stream, _)) = listener.accept().await {
        let streams = Rc::new(Streams::new(0, 1 << 20));
        let script = Script { streams: streams.clone(), told: told.clone(), puts: 0 };
        let options = GrpcOptions::new(Rc::new(Clock(tokio::time::Instant::now())));
        spawn_local(serve(stream, Bytes::new(), Rc::new(RefCell::new(script)), streams, options));
    }
}

struct Script {
    streams: Rc<Streams>,
    told: Sender<Method>,
    puts: usize,
}

impl Services for Script {
    fn handle(&mut self, event: FromClient) {
        let FromClient::Call(call) = event else { return };
        let message = match call.method {
            Method::LeaseGrant => {
                pb::LeaseGrantResponse { id: 7, ttl: 60, ..Default::default() }.encode_to_vec()
            }
            Method::LeaseRevoke => pb::LeaseRevokeResponse::default().encode_to_vec(),
            Method::Put if self.puts < 2 => {
                self.puts += 1;
                let message = "etcdserver: revision of auth store is old".to_owned();
                let status = GrpcStatus { code: Code::InvalidArgument, message };
                self.streams.reply(Reply::End { stream: call.stream, status });
                return;
            }
            Method::Put => pb::PutResponse::default().encode_to_vec(),
            method => {
                // The send fails if the test is over.
                let _ = self.told.send(method);
                return;
            }
        };
        let (stream, message) = (call.stream, message.into());
        self.streams.reply(Reply::Message { stream, message, last: true });
    }

    fn batch_end(&mut self) {}
}

struct Clock(tokio::time::Instant);

impl Timer for Clock {
    fn now(&self) -> Instant {
        Instant(self.0.elapsed().as_nanos() as u64)
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        Box::pin(tokio::time::sleep(duration))
    }
}
