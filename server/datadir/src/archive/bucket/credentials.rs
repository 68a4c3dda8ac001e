//! Checks the credentials that a machine or pod gets from its cloud, before a request is signed
//! with them.
//!
//! Laws: (1) a credential that does not fit into a header is an error, and no panic; (2) no error
//! contains a part of a credential.
//!
//! Worked example: a service answers with a token that ends with a line end. The line end is
//! removed, and the request succeeds.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_tls::secrets;
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use object_store::{CredentialProvider, Result};

use super::failure;

/// Wraps the source of credentials that the S3 client has chosen.
#[derive(Debug)]
pub(super) struct Checked {
    pub source: AwsCredentialProvider,
    /// `AWS_WEB_IDENTITY_TOKEN_FILE`, if the source reads it. Its content becomes a part of a URL.
    pub identity_file: Option<PathBuf>,
}

#[async_trait]
impl CredentialProvider for Checked {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> Result<Arc<AwsCredential>> {
        if let Some(path) = &self.identity_file {
            let place = format!("AWS_WEB_IDENTITY_TOKEN_FILE {}", secrets::file(path));
            let file = path.metadata().map_err(|error| failure(format!("{place}: {error}")))?;
            if !file.is_file() || file.len() > TOKEN_BYTES_MAX {
                return Err(failure(format!("{place}: it is no file with a token")));
            }
        }
        let given = self.source.get_credential().await.map_err(|error| {
            // Only errors of requests and of files are shown, because parser errors quote their
            // input, which may be secret.
            let text = super::cause(&error);
            let is_safe =
                text.starts_with("Error performing") || text.starts_with("Failed to read");
            let why = if is_safe { &text } else { "the answer of the service is malformed" };
            failure(format!("AWS_ACCESS_KEY_ID is not set, and no role gives credentials: {why}"))
        })?;
        let checked = AwsCredential {
            key_id: given.key_id.trim().to_owned(),
            secret_key: given.secret_key.trim().to_owned(),
            token: given.token.as_ref().map(|token| token.trim().to_owned()),
        };
        if checked.token.iter().chain([&checked.key_id]).any(|it| it.contains(char::is_control)) {
            return Err(failure("the credentials of the role have a control character".to_owned()));
        }
        Ok(Arc::new(checked))
    }
}

/// The token goes into a URL, which may have 64 KiB. Percent-encoding can triple its length.
const TOKEN_BYTES_MAX: u64 = 16 << 10;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scratch::Scratch;

    /// Gives this token, or fails with this text.
    #[derive(Debug)]
    struct Source(Result<&'static str, &'static str>);

    #[async_trait]
    impl CredentialProvider for Source {
        type Credential = AwsCredential;

        async fn get_credential(&self) -> Result<Arc<AwsCredential>> {
            let token = Some(self.0.map_err(|why| failure(why.to_owned()))?.to_owned());
            Ok(Arc::new(AwsCredential { key_id: "id".into(), secret_key: "key".into(), token }))
        }
    }

    async fn token(source: Source, identity_file: Option<PathBuf>) -> Result<String, String> {
        let given = Checked { source: Arc::new(source), identity_file }.get_credential().await;
        given.map(|given| given.token.clone().unwrap_or_default()).map_err(|why| why.to_string())
    }

    #[tokio::test]
    async fn malformed_credentials_are_trimmed_or_refused_and_never_shown() {
        assert_eq!(token(Source(Ok("hunter2\n")), None).await, Ok("hunter2".to_owned()));
        for source in [Ok("hunter2\nx"), Err("invalid type: string \"hunter2\"")] {
            let why = token(Source(source), None).await.expect_err("it is refused");
            assert!(!why.contains("hunter2"), "{why}");
        }
        let folder = Scratch::new("identity");
        folder.write("token", &"+".repeat(30_000));
        let refused = token(Source(Ok("a")), Some(folder.path().join("token"))).await;
        assert!(refused.is_err_and(|why| why.contains("AWS_WEB_IDENTITY_TOKEN_FILE")));
    }
}
