//! Tests with two ends of a connection in memory. The received bytes equal the sent ones, whatever
//! the sizes of reads, writes and the pipe.

use std::sync::Arc;

use holdfast_core::support::rng::Rng;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::*;

fn provider() -> CryptoProvider {
    rustls::crypto::aws_lc_rs::default_provider()
}

/// The sessions of a client and of a server whose certificate the client trusts.
fn sessions() -> [Box<Connection>; 2] {
    let key = rcgen::KeyPair::generate().expect("a key");
    let params = rcgen::CertificateParams::new(vec!["here".to_owned()]).expect("a name");
    let certificate: CertificateDer<'static> =
        params.self_signed(&key).expect("signs").der().clone();
    let secret = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let provider = Arc::new(provider());
    let mut roots = RootCertStore::empty();
    roots.add(certificate.clone()).expect("can sign");
    let client = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .expect("the provider has them")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let server = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("the provider has them")
        .with_no_client_auth()
        .with_single_cert(vec![certificate], secret)
        .expect("they belong together");
    let name = ServerName::try_from("here").expect("a name");
    let client = ClientConnection::new(Arc::new(client), name).expect("begins");
    let server = ServerConnection::new(Arc::new(server)).expect("begins");
    [Box::new(Connection::Client(client)), Box::new(Connection::Server(server))]
}

async fn pair(pipe_bytes: usize) -> [TlsStream<DuplexStream>; 2] {
    let (near, far) = tokio::io::duplex(pipe_bytes);
    let [client, server] = sessions();
    let both = tokio::join!(TlsStream::connect(near, client), TlsStream::connect(far, server));
    [both.0.expect("trusts the server"), both.1.expect("serves")]
}

fn bytes(rng: &mut Rng, count: usize) -> Vec<u8> {
    (0..count).map(|_| rng.next() as u8).collect()
}

/// Reads to the end, with buffers of these sizes.
async fn read_all(stream: &mut TlsStream<DuplexStream>, sizes: &[usize]) -> Vec<u8> {
    let mut all = Vec::new();
    for size in sizes.iter().cycle() {
        let mut buffer = vec![0; *size];
        match stream.read(&mut buffer).await.expect("no error") {
            0 => break,
            count => all.extend_from_slice(&buffer[..count]),
        }
    }
    all
}

#[tokio::test]
async fn the_received_bytes_equal_the_sent_ones_whatever_the_sizes() {
    for seed in 0..30 {
        let mut rng = Rng::new(seed);
        let pipe = [700, 5_000, 70_000, 1 << 20][seed as usize % 4];
        let [mut client, mut server] = pair(pipe).await;
        let sent = bytes(&mut rng, 400_000);
        // Small and large reads use different code in the stream.
        let sizes = [1 + rng.below(3) as usize, 4096, 32 << 10, 64 << 10, 256 << 10];
        let pieces = sent.clone();
        let write = async {
            let mut left = &pieces[..];
            while !left.is_empty() {
                let size = (1 + rng.below(100_000) as usize).min(left.len());
                let (first, second) = left[..size].split_at(size / 3);
                let slices = [IoSlice::new(first), IoSlice::new(second)];
                let count = client.write_vectored(&slices).await.expect("it is read");
                left = &left[count..];
            }
            client.shutdown().await.expect("it is read");
        };
        let (read, ()) = tokio::join!(read_all(&mut server, &sizes), write);
        assert!(read == sent, "seed {seed}: {} of {} bytes", read.len(), sent.len());
    }
}

#[tokio::test]
async fn only_one_batch_is_buffered_for_a_client_that_does_not_read() {
    let [mut client, mut server] = pair(1000).await;
    let large = vec![7; 1 << 20];
    let mut taken = 0;
    loop {
        let next =
            std::future::poll_fn(|cx| Poll::Ready(Pin::new(&mut server).poll_write(cx, &large)));
        match next.await {
            Poll::Ready(count) => taken += count.expect("the pipe is there"),
            Poll::Pending => break,
        }
    }
    assert_eq!(taken, PLAIN_MAX);
    let mut first = vec![0; taken];
    let (read, flushed) = tokio::join!(client.read_exact(&mut first), server.flush());
    assert!(read.is_ok() && flushed.is_ok() && first.iter().all(|byte| *byte == 7));
}

#[tokio::test]
async fn a_close_without_close_notify_is_a_normal_end() {
    let [mut client, server] = pair(1000).await;
    drop(server);
    assert_eq!(client.read(&mut [0; 10]).await.expect("no error"), 0);
}

#[tokio::test]
async fn a_record_that_cannot_be_decrypted_is_an_error() {
    let [client, mut server] = pair(1000).await;
    let (mut raw, _) = client.into_parts();
    raw.write_all(&[0x17, 3, 3, 0, 32, 1, 2, 3]).await.expect("it is read");
    raw.write_all(&[9; 29]).await.expect("it is read");
    let error = server.read(&mut [0; 10]).await.expect_err("nobody has encrypted that");
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
}

#[tokio::test]
async fn a_stream_that_is_cut_off_passes_not_even_its_buffered_bytes() {
    let ([mut client, server], cutoff) = (pair(4096).await, Arc::new(Cutoff::default()));
    let mut server = server.until(Some(cutoff.clone()));
    client.write_all(b"ab").await.expect("there is room");
    assert_eq!(server.read_u8().await.expect("it is not cut yet"), b'a');
    cutoff.cut("revoked".to_owned());
    let read = server.read_u8().await.map(drop);
    let written = server.write_all(b"c").await;
    for result in [read, written, server.flush().await, server.shutdown().await] {
        assert_eq!(result.expect_err("it is cut").to_string(), "revoked");
    }
}
