//! Tests the client for buckets against servers that are slow, broken or wrong.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::sleep;

use holdfast_jepsen::harness::mock_s3::{self, EMPTY, answer, header, serve};
use object_store::ObjectStoreExt;
use object_store::client::HttpService;

use super::*;
use crate::scratch::Scratch;

const TOKEN: &str = "FwoGZXIvYXdzEBYaDHSessionToken";

fn open(address: &str, stall: Duration) -> Bucket {
    let variables =
        mock_s3::variables(&format!("http://{address}"), &[("AWS_SESSION_TOKEN", TOKEN)]);
    Bucket::open("bucket", &Settings::new(variables.into_iter()), stall).expect("they are valid")
}

/// A bucket that gives the same answer to each request.
fn answering(status: u16, body: &str) -> Bucket {
    let body = body.to_owned();
    open(&serve(move |head, stream| answer(head, stream, status, &body)), STALL)
}

async fn names(bucket: &Bucket) -> Result<Vec<String>> {
    bucket.list(None).map_ok(|one| one.location.to_string()).try_collect().await
}

async fn content(bucket: &Bucket) -> Result<bytes::Bytes> {
    bucket.get(&"a".into()).await?.bytes().await
}

fn why<T: fmt::Debug>(result: Result<T>) -> String {
    result.expect_err("it fails").to_string()
}

fn page(keys: &[&str], rest: &str) -> String {
    let more = "<Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>";
    let items = keys.iter().map(|key| format!("<Contents><Key>{key}</Key>{more}</Contents>"));
    format!("<ListBucketResult>{}{rest}</ListBucketResult>", items.collect::<String>())
}

const OBJECT: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// Sends the head for the wanted part of [`OBJECT`], and at most four bytes of that part.
fn send_a_little(head: &str, stream: &mut TcpStream, version: usize) -> io::Result<()> {
    let range = header(head, "range").and_then(|range| range["bytes=".len()..].split_once('-'));
    let (status, from) = range.map_or((200, 0), |(from, _)| (206, from.parse().expect("a number")));
    let (size, rest) = (OBJECT.len(), &OBJECT[from..]);
    write!(stream, "HTTP/1.1 {status} X\r\netag: {version}\r\ncontent-length: {}\r\n", rest.len())?;
    write!(stream, "content-range: bytes {from}-{}/{size}\r\n\r\n", size - 1)?;
    stream.write_all(&rest[..4])
}

/// Waits until the client hangs up.
fn be_silent(stream: &mut TcpStream) -> io::Result<()> {
    io::copy(stream, &mut io::sink()).map(drop)
}

#[tokio::test]
async fn a_download_goes_on_after_any_number_of_breaks() {
    let bucket = open(&serve(|head, stream| send_a_little(head, stream, 1)), STALL / 6);
    assert_eq!(content(&bucket).await.expect("it is whole"), OBJECT);
}

#[tokio::test]
async fn a_download_does_not_mix_two_versions() {
    let versions = AtomicUsize::new(0);
    let address = serve(move |head, it| send_a_little(head, it, versions.fetch_add(1, Relaxed)));
    assert!(why(content(&open(&address, STALL)).await).contains("was replaced"));
}

#[tokio::test]
async fn operations_that_stall_end() {
    let address = serve(|head, stream| {
        if head.starts_with("GET") && header(head, "range").is_none() {
            send_a_little(head, stream, 1)?;
        }
        be_silent(stream)
    });
    let (bucket, path) = (open(&address, Duration::from_millis(200)), "a".into());
    let (read, listed, written, deleted) = tokio::join!(
        content(&bucket),
        names(&bucket),
        bucket.put(&path, "1".into()),
        bucket.delete(&path)
    );
    for why in [why(read), why(listed), why(written), why(deleted)] {
        assert!(why.contains("no byte has"), "{why}");
    }
}

#[tokio::test]
async fn operations_that_make_progress_have_no_time_limit() {
    const STEPS: usize = 50;
    let address = serve(|head, stream| {
        let body = format!("{EMPTY:STEPS$}");
        let is_upload = head.starts_with("PUT");
        for _ in (0..STEPS).filter(|_| is_upload) {
            sleep(Duration::from_millis(60));
            stream.read_exact(&mut [0; 16 << 10])?;
        }
        write!(stream, "HTTP/1.1 200 X\r\netag: 1\r\ncontent-length: {STEPS}\r\n\r\n")?;
        body.bytes().try_for_each(|byte| {
            sleep(Duration::from_millis(if is_upload { 0 } else { 60 }));
            stream.write_all(&[byte])
        })
    });
    let (bucket, path) = (open(&address, Duration::from_secs(1)), "a".into());
    let upload = bucket.put(&path, vec![0; STEPS * (16 << 10)].into());
    let (read, listed, _) =
        tokio::try_join!(content(&bucket), names(&bucket), upload).expect("all succeed");
    assert_eq!((read.len(), listed.len()), (STEPS, 0));
}

#[tokio::test]
async fn failed_deletes_are_errors() {
    let refusal = |key, code| {
        let error = format!("<Key>{key}</Key><Code>{code}</Code><Message>No.</Message>");
        format!("<DeleteResult><Error>{error}</Error></DeleteResult>")
    };
    let path = "a".into();
    for (status, body, reason) in [
        (200, refusal("a", "AccessDenied"), "such as a: AccessDenied: No."),
        (200, refusal("not-asked-for", "AccessDenied"), "such as not-asked-for"),
        (404, "<Error><Code>NoSuchBucket</Code></Error>".to_owned(), "NoSuchBucket"),
    ] {
        let error = answering(status, &body).delete(&path).await.expect_err(reason);
        let is_failure = matches!(error, Error::Generic { .. });
        assert!(is_failure && error.to_string().contains(reason), "{error}");
    }
    answering(200, &refusal("a", "NoSuchKey")).delete(&path).await.expect("it is gone");
}

#[tokio::test]
async fn wrong_answers_are_errors() {
    let long = "+".repeat(30_000);
    let token = |token: &str| format!("<NextContinuationToken>{token}</NextContinuationToken>");
    for (body, reason) in [
        (page(&["a"], &token(&long)), "a value of more than"),
        (page(&["a"], &token("same")), "do not advance"),
        (page(&["a"], "<IsTruncated>true</IsTruncated>"), "cut off"),
        ("<html><body>Please log in.</body></html>".to_owned(), "not one of S3"),
        (" ".repeat(9 << 20), "has more than"),
    ] {
        let why = why(names(&answering(200, &body)).await);
        assert!(why.contains(reason), "{why}");
    }
    let bucket = answering(200, &format!("<Result><UploadId>{long}</UploadId></Result>"));
    assert!(why(bucket.put_multipart(&"a".into()).await).contains("a value of more than"));
    let address = serve(|_, stream| {
        write!(stream, "HTTP/1.1 200 X\r\ncontent-length: {}\r\n\r\n<", 1_u64 << 60)?;
        sleep(Duration::from_millis(20));
        stream.write_all(b"a>")
    });
    assert!(names(&open(&address, STALL)).await.is_err(), "no memory is reserved for it");
}

#[tokio::test]
async fn a_listing_has_all_its_pages_and_no_foreign_keys() {
    let address = serve(|head, stream| {
        let body = match head.contains("continuation-token=next") {
            true => page(&["c/../d", "e"], ""),
            false => page(&["a", "a//b"], "<NextContinuationToken>next</NextContinuationToken>"),
        };
        answer(head, stream, 200, &body)
    });
    assert_eq!(names(&open(&address, STALL)).await.expect("it is listed"), ["a", "e"]);
}

#[tokio::test]
async fn an_error_of_the_store_does_not_show_the_token() {
    let body =
        format!("<Code>ExpiredToken</Code><Message>{TOKEN}!</Message><Token-0>{TOKEN}</Token-0>");
    let why = why(names(&answering(400, &format!("<Error>{body}</Error>"))).await);
    assert!(why.contains("ExpiredToken") && !why.contains(TOKEN), "{why}");
}

#[tokio::test]
async fn the_token_of_a_pod_loses_its_line_end_and_avoids_the_proxy() {
    let folder = Scratch::new("pod");
    folder.write("token", "t0ken\n");
    let address =
        serve(|head, it| answer(head, it, 200, header(head, "authorization").unwrap_or("")));
    let proxy = serve(|head, stream| answer(head, stream, 200, "the proxy"));
    let network =
        Network::new(None, Proxies::read(|name| (name == "all_proxy").then_some(&*proxy)), STALL);
    let service = Service::Credentials { token_file: Some(folder.path().join("token")) };
    let request = http::Request::get(format!("http://{address}/")).header("authorization", "");
    let request = request.body(Vec::new().into()).expect("it is valid");
    let answer = Client { network: Arc::new(network), service }.call(request).await;
    assert_eq!(answer.expect("it answers").into_body().bytes().await.expect("whole"), "t0ken");
}

/// A store that demands checksums or refuses them, and the number of its refusals.
fn particular(demands: bool) -> (String, Arc<AtomicUsize>) {
    let refusals = Arc::new(AtomicUsize::new(0));
    let count = refusals.clone();
    let address = serve(move |head, stream| {
        let is_refused = match head.starts_with("PUT") {
            true => header(head, "x-amz-checksum-sha256").is_some() != demands,
            false => header(head, "x-amz-checksum-algorithm").is_some() && !demands,
        };
        count.fetch_add(is_refused.into(), Relaxed);
        let status = if is_refused { 400 } else { 200 };
        answer(head, stream, status, "<Result><UploadId>1</UploadId></Result>")
    });
    (address, refusals)
}

#[tokio::test]
async fn uploads_have_a_checksum_only_if_the_store_demands_it() {
    let path = Path::from("a");
    let part =
        async |bucket: &Bucket| bucket.put_multipart(&path).await?.put_part("1".into()).await;
    for demands in [false, true] {
        let (address, refusals) = particular(demands);
        let bucket = open(&address, STALL);
        for content in ["", "content"] {
            bucket.put(&path, content.into()).await.expect("it is written");
        }
        part(&bucket).await.expect("it is written");
        assert_eq!(refusals.load(Relaxed), usize::from(demands), "the answer is remembered");

        let restarted = open(&address, STALL);
        assert_eq!(part(&restarted).await.is_err(), demands);
        part(&restarted).await.expect("the second attempt succeeds");
    }
}
