//! Parses the URL of an archive, which names a directory or a bucket of S3.

use std::path::Path;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind<'a> {
    Directory(&'a Path),
    /// A bucket, and the folder in it.
    Bucket(&'a str, &'a str),
}

/// Parses a URL.
///
/// # Errors
/// The URL names neither a directory nor a bucket.
pub fn kind(url: &str) -> Result<Kind<'_>, String> {
    let forms = "write a directory as /path or file:///path, and a bucket as s3://bucket/folder";
    if let Some(rest) = url.strip_prefix("s3://") {
        let (bucket, folder) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.contains('@') || (bucket.contains(':') && folder.contains('@')) {
            return Err("an s3:// URL takes no credentials: set AWS_ACCESS_KEY_ID and \
                        AWS_SECRET_ACCESS_KEY"
                .to_owned());
        }
        return match bucket.is_empty() {
            true => Err(format!("{url:?} names no bucket: {forms}")),
            false => Ok(Kind::Bucket(bucket, folder)),
        };
    }
    let path = url.strip_prefix("file://").unwrap_or(url);
    // A misspelt URL, such as `s3:/bucket`, must not become a folder on the member's own disk.
    let (first, rest) = path.split_once('/').unwrap_or((path, ""));
    let is_misspelt =
        first.contains(':') || (first.eq_ignore_ascii_case("s3") && rest.starts_with('/'));
    match path.is_empty()
        || is_misspelt
        || path.contains("://")
        || (path.len() < url.len() && !path.starts_with('/'))
    {
        true => Err(format!("{url:?} is not a valid archive URL: {forms}")),
        false => Ok(Kind::Directory(Path::new(path))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_name_directories_and_buckets() {
        let directory = |path| Ok(Kind::Directory(Path::new(path)));
        assert_eq!(kind("/var/archive"), directory("/var/archive"));
        assert_eq!(kind("file:///var/archive"), directory("/var/archive"));
        assert_eq!(kind("archive"), directory("archive"));
        assert_eq!(kind("s3://backups"), Ok(Kind::Bucket("backups", "")));
        assert_eq!(kind("s3://backups/a/b"), Ok(Kind::Bucket("backups", "a/b")));
        assert_eq!(kind("./s3:/a"), directory("./s3:/a"));
        let misspelt =
            ["s3:/bucket", "s3:bucket", "s3//bucket", "S3://bucket", "file:/a", "host:/a"];
        let others =
            ["", "s3://", "s3:///a", "gs://bucket", "https://host/bucket", "file://host/a"];
        for wrong in misspelt.into_iter().chain(others) {
            let why = kind(wrong).expect_err(wrong);
            assert!(why.contains("s3://bucket/folder"), "{why}");
        }
    }
}
