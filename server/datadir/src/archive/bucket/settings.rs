//! Reads and checks the environment variables that configure the access to S3.
//!
//! The S3 client puts their values into URLs and headers unchecked, and panics if they do not fit.
//!
//! Laws:
//!  1. White space around a value is removed, and an empty variable counts as not set.
//!  2. An error names the variable and never contains its value.
//!
//! Worked example: a secret of Kubernetes that was made with `echo` gives `AWS_ACCESS_KEY_ID` a
//! line end, and works. `AWS_ENDPOINT_URL=minio:9000` means `https://minio:9000`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use holdfast_core::store::Cause;
use http::Uri;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use tracing::warn;
use url::Url;

use crate::datadir::cause::unfit;

pub(crate) struct Settings(BTreeMap<String, OsString>);

impl Settings {
    pub(crate) fn new(variables: impl Iterator<Item = (OsString, OsString)>) -> Settings {
        let trimmed = variables.filter_map(|(name, value)| {
            let value = value.to_str().map_or(value.clone(), |text| text.trim().into());
            Some((name.into_string().ok()?, value)).filter(|(_, value)| !value.is_empty())
        });
        Settings(trimmed.collect())
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        // A value that is not UTF-8 becomes U+FFFD, which the caller refuses in every variable.
        self.0.get(name).map(|value| value.to_str().unwrap_or("\u{fffd}"))
    }

    pub(crate) fn path(&self, name: &str) -> Option<PathBuf> {
        self.0.get(name).map(PathBuf::from)
    }

    /// The settings of the S3 client for a bucket.
    ///
    /// # Errors
    /// A variable or the name of the bucket cannot be used.
    pub(crate) fn builder(&self, bucket: &str) -> Result<AmazonS3Builder, Cause> {
        let mut builder = AmazonS3Builder::new();
        for name in self.0.keys().filter(|name| name.starts_with("AWS_")) {
            let Ok(key) = name.to_ascii_lowercase().parse::<Key>() else { continue };
            let value = checked(key, name, self.text(name).unwrap_or_default());
            builder =
                builder.with_config(key, value.map_err(|why| unfit(format!("{name} {why}")))?);
        }
        check_hosts(&builder, bucket)?;
        Ok(builder.with_bucket_name(bucket))
    }
}

/// The value for the S3 client. The error is the rest of a sentence that begins with the variable's name.
fn checked(key: Key, name: &str, value: &str) -> Result<String, &'static str> {
    if value.contains(|letter: char| letter.is_control() || letter == '\u{fffd}') {
        return Err("has a line end or another control character in it, or is not UTF-8");
    }
    if value.len() > VALUE_BYTES_MAX {
        return Err("is too long");
    }
    match key {
        Key::Endpoint | Key::S3Endpoint | Key::StsEndpoint | Key::MetadataEndpoint => {
            let scheme = if value.contains("://") { "" } else { "https://" };
            let url = url(&format!("{scheme}{value}")).filter(|url| url.query().is_none());
            let url = url.ok_or(NO_URL)?;
            if !scheme.is_empty() {
                warn!(variable = name, "an endpoint has no scheme, so https:// is assumed");
            }
            Ok(url.as_str().trim_end_matches('/').to_owned())
        }
        Key::ContainerCredentialsFullUri => url(value).map(String::from).ok_or(NO_URL),
        Key::ContainerCredentialsRelativeUri => {
            let fits = value.starts_with('/') && value.parse::<Uri>().is_ok();
            fits.then(|| value.to_owned()).ok_or("must be the path of a URL")
        }
        // The S3 client would put the file's newline into a header, so `s3_transport` reads the
        // file instead.
        Key::ContainerAuthorizationTokenFile => Ok("/dev/null".to_owned()),
        Key::RoleArn | Key::RoleSessionName if value.len() > NAME_BYTES_MAX => Err("is too long"),
        _ if key.as_ref() == "aws_sse_customer_key_base64" && BASE64.decode(value).is_err() => {
            Err("is not base64")
        }
        _ => Ok(value.to_owned()),
    }
}

/// Parses and normalises a URL. Both URL libraries of the S3 client must accept it, and the client
/// signs the normalised host.
fn url(text: &str) -> Option<Url> {
    let url = Url::parse(text).ok()?;
    let fits = matches!(url.scheme(), "http" | "https")
        && !text.contains('@')
        && url.fragment().is_none()
        && url.as_str().len() <= NAME_BYTES_MAX
        && url.as_str().parse::<Uri>().is_ok();
    fits.then_some(url)
}

/// Checks the URLs that the S3 client makes of the bucket and the region.
fn check_hosts(builder: &AmazonS3Builder, bucket: &str) -> Result<(), Cause> {
    let value = |key| builder.get_config_value(&key);
    let has = |key| value(key).is_some();
    let is_made_of = |text: &str, others: &str| {
        text.len() < 256 && text.chars().all(|it| it.is_ascii_alphanumeric() || others.contains(it))
    };
    let fits_host = |text: &str| is_made_of(text, "-_.") && !text.to_lowercase().contains("xn--");
    let is_aws = is_on(builder, Key::S3Express) || !(has(Key::Endpoint) || has(Key::S3Endpoint));
    // Ceph writes the bucket of a tenant as `tenant:bucket`.
    if !is_made_of(bucket, "-_.:") || (is_aws && !fits_host(bucket)) {
        return Err(unfit("the name of a bucket has only letters, digits, dots and hyphens"));
    }
    let asks_sts = has(Key::WebIdentityTokenFile) && !has(Key::StsEndpoint);
    match value(Key::Region) {
        Some(region) if (is_aws || asks_sts) && !fits_host(&region) => {
            Err(unfit("AWS_REGION must be the name of a region, such as us-east-1"))
        }
        _ => Ok(()),
    }
}

/// Whether a boolean setting is true, as the S3 client parses it.
pub(super) fn is_on(builder: &AmazonS3Builder, key: Key) -> bool {
    let value = builder.get_config_value(&key).unwrap_or_default().to_lowercase();
    matches!(&*value, "1" | "true" | "on" | "yes" | "y")
}

const NO_URL: &str = "must be a URL such as https://host:9000, without a user or a password";

/// Session tokens are the longest values. They have a few kB.
const VALUE_BYTES_MAX: usize = 32 << 10;

/// The longest value that becomes a part of a URL.
const NAME_BYTES_MAX: usize = 2048;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// The S3 client appends a path to the endpoint, parses the URL with two libraries, and
        /// unwraps both results.
        #[test]
        fn an_endpoint_that_is_accepted_gives_valid_urls(
            value in "(https?://|HTTP:/|//)?(xn--|\\[::1\\]|:443|[ -~é]|[a-c.:/0-9]){0,8}",
        ) {
            if let Ok(endpoint) = checked(Key::Endpoint, "", &value) {
                let uri: Uri = format!("{endpoint}/bucket/a?b").parse().expect("a URI");
                let url = Url::parse(&uri.to_string()).expect("a URL");
                let signed = &url[url::Position::BeforeHost..url::Position::AfterPort];
                prop_assert_eq!(uri.authority().map(|host| host.as_str()), Some(signed));
            }
        }
    }

    #[test]
    fn bucket_and_region_must_be_valid_in_an_aws_host_name() {
        let check = |region: &str, bucket| {
            check_hosts(&AmazonS3Builder::new().with_region(region), bucket).err()
        };
        assert_eq!(check("eu-west-1", "my.bucket-1"), None);
        for wrong in ["a b", "xn--a", "a:b", "a#", "\"a\""] {
            assert!(
                check(wrong, "a").is_some_and(|why| why.text.contains("AWS_REGION")),
                "{wrong}"
            );
            assert!(check("a", wrong).is_some_and(|why| why.text.contains("bucket")), "{wrong}");
        }
    }
}
