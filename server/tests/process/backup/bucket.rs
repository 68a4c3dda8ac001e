//! Tests the environment variables for an archive in a bucket, with servers that stand in for S3
//! and for a proxy.

use std::io::{self, Write};
use std::net::TcpStream;
use std::sync::Arc;

use holdfast_jepsen::harness::Folder;
use holdfast_jepsen::harness::mock_s3::{self, EMPTY, answer, header};
use holdfast_tls::suites::Protocol;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::rig::{Server, ctl, holdfast, lossy, scratch};

/// The error that a tool prints when it has reached the bucket and found it empty.
const REACHED: &str = "no archive found";

/// Runs `util snapshot list`, which must fail. Returns its error output.
fn list(endpoint: &str, changes: &[(&str, &str)]) -> String {
    let mut command = holdfast(&["util", "snapshot", "list", "--from", "s3://bucket/a"]);
    let output = command.env_clear().envs(mock_s3::variables(endpoint, changes)).output();
    let output = output.expect("the binary runs");
    let said = lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{changes:?}: {said}");
    said
}

#[track_caller]
fn expect(endpoint: &str, changes: &[(&str, &str)], wanted: &str) {
    let said = list(endpoint, changes);
    assert!(said.contains(wanted), "{changes:?}: {said}");
}

fn empty_bucket() -> String {
    format!("http://{}", mock_s3::serve(|head, stream| answer(head, stream, 200, EMPTY)))
}

/// A server's configuration for TLS, and the path of its certificate in `folder`.
fn certificate(folder: &Folder) -> (Arc<ServerConfig>, String) {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("it signs");
    let path = folder.path().join("ca.pem");
    std::fs::write(&path, made.cert.pem()).expect("it is ours");
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).expect("a key");
    let config = ServerConfig::builder_with_provider(Protocol::default().provider());
    let config = config.with_safe_default_protocol_versions().expect("ring has them");
    let config = config.with_no_client_auth();
    let config = config.with_single_cert(vec![made.cert.der().clone()], key).expect("they fit");
    (Arc::new(config), path.to_string_lossy().into_owned())
}

fn answer_with_tls(config: &Arc<ServerConfig>, stream: TcpStream) -> io::Result<()> {
    let session = ServerConnection::new(config.clone()).expect("a session");
    let mut stream = StreamOwned::new(session, stream);
    let head = mock_s3::head(&mut stream)?;
    assert_eq!(header(&head, "proxy-authorization"), None, "that is for the proxy alone");
    answer(&head, &mut stream, 200, EMPTY)
}

#[test]
fn whitespace_around_a_variable_is_trimmed_and_an_invalid_variable_is_named() {
    let endpoint = empty_bucket();
    for (name, value) in [
        ("AWS_ACCESS_KEY_ID", "id\n"),
        ("AWS_SESSION_TOKEN", "token\r\n"),
        ("AWS_REGION", "us-east-1\n"),
        ("AWS_ENDPOINT_URL", &format!("{endpoint}/ ")),
        ("AWS_ENDPOINT_URL_S3", ""),
    ] {
        expect(&endpoint, &[(name, value)], REACHED);
    }
    for (name, value) in [
        ("AWS_ACCESS_KEY_ID", "one\ntwo"),
        ("AWS_SESSION_TOKEN", "one\u{7f}two"),
        ("AWS_DEFAULT_REGION", "one\ntwo"),
        ("AWS_DEFAULT_CONTENT_TYPE", "one\ntwo"),
        ("AWS_ENDPOINT_URL", &format!("{endpoint} x")),
        ("AWS_ENDPOINT_URL", &format!("{endpoint}00000")),
        ("AWS_ENDPOINT_URL", &format!("{endpoint}/{}", "a".repeat(70_000))),
        ("AWS_ENDPOINT_URL", &format!("\"{endpoint}\"")),
        ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/a b"),
    ] {
        expect(&endpoint, &[(name, value)], name);
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_wrong_variable_refuses_each_start_and_a_failing_bucket_only_the_first() {
    let mut server = Server::prepare("bucket", &["--archive-url=s3://bucket/a"]);
    let start = |server: &mut Server, endpoint: &str, changes: &[(&str, &str)]| {
        let mut command = server.command(0);
        server.start_as(0, command.env_clear().envs(mock_s3::variables(endpoint, changes)));
    };
    let read_only = mock_s3::serve(|head, stream| match head.starts_with("GET") {
        true => answer(head, stream, 200, EMPTY),
        false => answer(head, stream, 403, "<Error><Code>AccessDenied</Code></Error>"),
    });
    let (plain, secure) = (format!("http://{read_only}"), format!("https://{read_only}"));
    start(&mut server, &plain, &[]);
    server.ends(0, 1, &["cannot found a cluster", "AccessDenied"]);

    let archive = server.layout.flags.pop().expect("it was given");
    server.restart().await;
    server.stop().await;
    server.layout.flags.push(archive);
    for (endpoint, name, value) in [
        (&plain, "AWS_REGION", "one\ntwo"),
        (&plain, "HTTP_PROXY", "socks5://127.0.0.1:1"),
        (&secure, "AWS_CA_BUNDLE", "/no/such.pem"),
    ] {
        start(&mut server, endpoint, &[(name, value)]);
        server.ends(0, 1, &["cannot open the archive", name]);
    }
    start(&mut server, &plain, &[]);
    server.answers().await;
    assert_eq!(ctl(&server, &["put", "a", "1"]), "OK\n");
    super::archive::await_status(&server, |status| status.contains("AccessDenied"));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn variables_name_the_trusted_certificates() {
    let folder = scratch("bucket-tls");
    let (config, file) = certificate(&folder);
    let address = mock_s3::accept(move |stream| answer_with_tls(&config, stream));
    let endpoint = format!("https://{address}");
    assert!(!list(&endpoint, &[]).contains(REACHED), "the certificate is unknown");
    expect(&endpoint, &[("AWS_CA_BUNDLE", &file)], REACHED);
    let folders = format!("/no/such:{}", folder.path().display());
    expect(&endpoint, &[("SSL_CERT_DIR", &folders)], REACHED);
    expect(&address, &[("SSL_CERT_FILE", &file)], REACHED);
    expect(&endpoint, &[("AWS_CA_BUNDLE", "/no/such.pem")], "AWS_CA_BUNDLE /no/such.pem");
}

#[test]
fn variables_name_a_proxy() {
    let folder = scratch("bucket-proxy");
    let (config, file) = certificate(&folder);
    let store =
        mock_s3::serve(|head, it| answer(head, it, 400, "<Error><Code>Direct</Code></Error>"));
    let (plain, secure) = (format!("http://{store}"), format!("https://{store}"));
    let (tunnel, forward) = (format!("CONNECT {store} "), format!("GET {plain}/bucket?"));
    // The proxy also plays the S3 server behind it.
    let proxy = mock_s3::serve(move |head, stream| {
        if header(head, "proxy-authorization") != Some("Basic YW5uOmFAYg==") {
            return answer(head, stream, 407, "");
        }
        if head.starts_with(&tunnel) {
            stream.write_all(b"HTTP/1.1 200 Connected\r\n\r\n")?;
            return answer_with_tls(&config, stream.try_clone()?);
        }
        answer(head, stream, if head.starts_with(&forward) { 200 } else { 400 }, EMPTY)
    });
    let login = format!("http://ann:a%40b@{proxy}");
    expect(&plain, &[("HTTP_PROXY", &login)], REACHED);
    expect(&secure, &[("https_proxy", &login), ("AWS_CA_BUNDLE", &file)], REACHED);
    expect(&secure, &[("HTTPS_PROXY", &proxy)], "it refuses with status 407");
    expect(&plain, &[("HTTP_PROXY", &login), ("NO_PROXY", "127.0.0.0/8")], "Direct");
}
