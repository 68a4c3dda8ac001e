//! The command `console`: serves the web console on loopback, and forwards its requests to a member.
//!
//! `server/http-api/src/http/console/local.rs` decides which requests are answered.
//!
//! Law: the address is printed only after a member has answered, so that wrong endpoints,
//! certificates and passwords end the command.
//!
//! Worked example: `console --port 2390` prints `http://127.0.0.1:2390/5f…c1/`. The browser needs no
//! certificate there, and the member sees the one of `--cert`.

mod members;

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::exit::Exit;
use holdfast_http_api::http::HEAD_BYTES_MAX;
use holdfast_http_api::http::console::local;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::sleep;

use super::client::Client;
use super::{Session, say};
use members::Members;

const CONNECTIONS_MAX: usize = 128;
/// A connection is closed if no request header arrives within this time.
const PATIENCE: Duration = Duration::from_secs(30);
/// The pause after an error of the listener.
const RETRY: Duration = Duration::from_millis(50);

/// Runs `console` until a signal ends the process.
pub(super) async fn run(mut session: Session) -> Result<(), Exit> {
    let port = u16::try_from(session.invocation.flags.number("port"));
    let (Ok(port), []) = (port, session.operands()) else {
        return Err(Exit::bad_args("console takes no arguments, and a --port from 0 to 65535"));
    };
    let client = Client::of(&mut session).await?;
    let failed = |cause| {
        Exit::error(format!("listening on 127.0.0.1:{port}: {cause}: choose another --port"))
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(failed)?;
    let (address, token) = (listener.local_addr().map_err(failed)?, token()?);
    let members = Rc::new(Members::reach(client).await?);
    let text = format!(
        "The console is at http://{address}/{token}/\n\
         Keep this address secret: it reads with your permissions. Ctrl-C ends the console.\n"
    );
    say(text.as_bytes())?;
    match LocalSet::new().run_until(accept(listener, token.into(), members)).await {}
}

fn token() -> Result<String, Exit> {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes)
        .map_err(|_| Exit::error("the system gives no random numbers for a token"))?;
    Ok(format!("{:032x}", u128::from_be_bytes(bytes)))
}

async fn accept(listener: TcpListener, token: Rc<str>, members: Rc<Members>) -> Infallible {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let place = places.clone().acquire_owned().await.expect("nobody closes it");
        let Ok((stream, _)) = listener.accept().await else {
            sleep(RETRY).await;
            continue;
        };
        let (token, members) = (token.clone(), members.clone());
        spawn_local(async move {
            serve(stream, &token, &members).await;
            drop(place);
        });
    }
}

async fn serve(stream: TcpStream, token: &str, members: &Members) {
    // An error is ignored, because the connection also works without `TCP_NODELAY`.
    let _ = stream.set_nodelay(true);
    let service = service_fn(|request| async move {
        let ask = async |question| members.ask(&question).await;
        Ok::<_, Infallible>(local::answer(token, request, ask).await)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(PATIENCE)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    // An error is ignored, because it affects only this browser's connection.
    let _ = connection.await;
}
