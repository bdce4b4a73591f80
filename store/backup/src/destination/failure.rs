//! Summarizes the cause of a failed request in one line. Buckets respond with XML, and token services with JSON. The
//! client wraps both in several layers of errors.

use std::fmt;

use http::StatusCode;
use object_store::Error as Failure;
use quorate_api::error::innermost;
use serde_json::Value;

/// The prefix of a server's response in the client's error text. The status follows, then `: ` and the body.
const STATUS: &str = "status code: ";

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FailureCause {
    /// The HTTP status, such as `403 Forbidden`; empty if there was no response, and for a directory.
    status: String,
    /// The error code, such as `AccessDenied`; empty if the server sent none.
    code: String,
    message: String,
    /// Whether a token service rejected the credentials.
    is_denied: bool,
}

/// The prefix of error messages from Microsoft Entra ID.
const ENTRA_PREFIX: &str = "AADSTS";
/// Codes for expired credentials. Their HTTP status is that of any bad request.
const EXPIRED: [&str; 4] = ["ExpiredToken", "InvalidToken", "TokenRefreshRequired", "InvalidAuthenticationInfo"];
/// Codes with which STS rejects a web identity token.
const REJECTED_IDENTITY: [&str; 3] = ["InvalidIdentityToken", "ExpiredTokenException", "IDPRejectedClaim"];
/// Parts of Azure's messages for a blob that cannot be deleted. The client drops the error codes of a batch, so only the text is available.
const PROTECTED: [&str; 3] = ["blob is immutable", "blob has snapshots", "currently a lease on the blob"];
/// Values of `error` with which a token service rejects credentials, such as a deleted key (RFC 6749).
const DENIALS: [&str; 3] = ["invalid_grant", "invalid_client", "unauthorized_client"];
/// Codes for objects in a cold storage class, which cannot be read immediately.
const COLD: [&str; 2] = ["InvalidObjectState", "BlobArchived"];

/// The text of an XML element.
fn element(body: &str, name: &str) -> Option<String> {
    let (_, rest) = body.split_once(&format!("<{name}>"))?;
    let (text, _) = rest.split_once(&format!("</{name}>"))?;
    let entities = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&#34;", "\""),
        ("&apos;", "'"),
        ("&#39;", "'"),
        ("&amp;", "&"),
    ];
    Some(entities.into_iter().fold(text.trim().to_owned(), |text, (entity, meant)| text.replace(entity, meant)))
}

/// The message in a JSON error body.
fn described(body: &Value) -> Option<String> {
    let texts = [body.get("error_description"), body.pointer("/error/message"), body.get("error")];
    texts.into_iter().flatten().find_map(Value::as_str).map(str::to_owned)
}

/// The response to a deletion in Azure's Blob Batch, which the client reports as `Bulk delete request failed …: REASON (code: STATUS)`.
fn of_batch(text: &str) -> Option<FailureCause> {
    let (_, response) = text.strip_prefix("Bulk delete request failed ")?.split_once(": ")?;
    let (reason, status) = response.strip_suffix(')')?.rsplit_once(" (code: ")?;
    let status: StatusCode = status.parse().ok()?;
    let message = if status.canonical_reason() == Some(reason) { "" } else { reason };
    Some(FailureCause { status: status.to_string(), message: message.to_owned(), ..FailureCause::default() })
}

impl FailureCause {
    pub fn of(failure: &Failure) -> FailureCause {
        let text = failure.to_string();
        match text.split_once(STATUS) {
            Some((_, response)) => {
                let (status, body) = response.split_once(": ").unwrap_or((response, ""));
                FailureCause::read(status, body)
            }
            // Some servers respond with a success status, and send the error afterwards.
            None if text.contains("<Code>") => FailureCause::read("", &text),
            None => {
                let message = innermost(failure);
                of_batch(&message).unwrap_or(FailureCause { message, ..FailureCause::default() })
            }
        }
    }

    pub fn read(status: &str, body: &str) -> FailureCause {
        let text = |name| element(body, name).filter(|text| !text.is_empty());
        let json: Value = serde_json::from_str(body.trim()).unwrap_or_default();
        let is_denied = json.get("error").and_then(Value::as_str).is_some_and(|error| DENIALS.contains(&error));
        // Google's message says only that access is denied; the details name the principal and the permission. Azure's
        // message has the request id and the time in further lines.
        let message = text("Details").or_else(|| text("Message")).or_else(|| described(&json)).unwrap_or_default();
        let message = message.lines().next().unwrap_or_default().to_owned();
        FailureCause { status: status.trim().to_owned(), code: text("Code").unwrap_or_default(), message, is_denied }
    }

    /// Whether the credentials are the problem.
    pub fn is_access_denied(&self) -> bool {
        let is_forbidden = ["401", "403"].iter().any(|status| self.status.starts_with(status));
        // Some servers use the same status for an exceeded quota, and for an object in cold storage.
        (is_forbidden && !self.is_full() && !self.is_cold())
            || self.is_denied
            || self.message.starts_with(ENTRA_PREFIX)
            || EXPIRED.contains(&self.code.as_str())
            || REJECTED_IDENTITY.contains(&self.code.as_str())
            || self.is_protected()
    }

    /// Whether a permission is missing. S3 also responds like this for a missing object, unless the caller may list the whole bucket.
    pub(super) fn is_forbidden(&self) -> bool {
        self.status.starts_with("403") && self.is_access_denied() && !self.is_protected()
    }

    /// Whether the server is overloaded or faulty, so that a retry may succeed.
    pub(super) fn is_transient(&self) -> bool {
        ["5", "408", "429"].iter().any(|status| self.status.starts_with(status))
            || ["InternalError", "SlowDown"].contains(&self.code.as_str())
    }

    fn is_protected(&self) -> bool {
        PROTECTED.iter().any(|text| self.message.contains(text))
    }

    /// Whether the whole bucket is missing, and not only an object.
    pub fn is_about_the_bucket(&self) -> bool {
        ["NoSuchBucket", "ContainerNotFound"].contains(&self.code.as_str())
    }

    /// Whether the destination is out of space.
    pub fn is_full(&self) -> bool {
        let mentions = |text: &str| self.message.contains(text);
        let has_code = ["QuotaExceeded", "XMinioStorageFull"].contains(&self.code.as_str());
        has_code || mentions("No space left on device") || mentions("quota exceeded")
    }

    /// Whether this user may not write to the directory.
    pub fn is_read_only(&self) -> bool {
        self.message.contains("Permission denied") || self.message.contains("Read-only file system")
    }

    /// Whether the object was moved to a cold storage class, from which it must be retrieved first.
    pub fn is_cold(&self) -> bool {
        COLD.contains(&self.code.as_str())
    }

    /// The advice to show to the user.
    pub fn remedy(&self) -> &'static str {
        let mentions = |text: &str| self.message.contains(text);
        match self.code.as_str() {
            "NoSuchBucket" | "ContainerNotFound" => "Create the bucket, or correct its name",
            "InvalidAccessKeyId" | "SignatureDoesNotMatch" => {
                "Correct AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY: the server does not accept them"
            }
            "AuthenticationFailed" | "InvalidAuthenticationInfo" | "AuthenticationRequired" => {
                "Correct the credentials: the server does not accept them"
            }
            "AuthorizationFailure" => {
                "Correct the credentials, or allow this machine in the storage account's firewall"
            }
            "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired" => "Get new credentials: these have expired",
            "RequestTimeTooSkewed" => "Correct this machine's clock",
            "AuthorizationHeaderMalformed" | "PermanentRedirect" | "IllegalLocationConstraintException" => {
                "Set AWS_REGION to the region of the bucket"
            }
            _ if mentions("incorrectly configured region") => "Set AWS_REGION to the region of the bucket",
            code if REJECTED_IDENTITY.contains(&code) => {
                "Check the token in AWS_WEB_IDENTITY_TOKEN_FILE, and that the STS endpoint trusts its issuer"
            }
            _ if mentions("invalid peer certificate") => {
                "Set AWS_CA_BUNDLE to the server's CA or self-signed certificate, and use a host name that the certificate is valid for"
            }
            _ if self.is_protected() => {
                "Keep backups for longer than the immutability policy requires, or remove the blob's legal hold, lease or snapshots"
            }
            _ if mentions("failed to authenticate the request") => {
                "Correct the credentials: the server does not accept them"
            }
            _ if self.is_cold() => {
                "Retrieve the object from cold storage, and do not let lifecycle rules move or delete these objects"
            }
            _ if self.message.starts_with(ENTRA_PREFIX) => {
                "Correct the credentials, or allow this application to use them"
            }
            _ if self.is_denied => "Correct the credentials: the server does not accept them",
            _ if self.is_access_denied() => "Allow these credentials to list, read, write and delete below the prefix",
            _ if self.is_full() => "Free up space in the destination",
            _ if self.is_read_only() => "Give this user read and write access to the directory",
            _ if self.status.is_empty() => "Check that the destination is reachable",
            _ => "Retry when the server has recovered",
        }
    }
}

impl fmt::Display for FailureCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FailureCause { status, code, message, .. } = self;
        let code = if code.is_empty() { status } else { code };
        match (code.as_str(), message.as_str()) {
            (code, "") if !code.is_empty() => f.write_str(code),
            ("", message) => f.write_str(message),
            (code, message) => write!(f, "{code}, {message}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_xml_response_becomes_one_line_with_its_code_and_a_remedy() {
        let body = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>SignatureDoesNotMatch</Code><Message>Check your key &amp; \
                    signing method.</Message><Resource>/b/k</Resource><RequestId>1</RequestId></Error>";
        let text = format!(
            "Error performing PUT http://h/b/k in 2ms - Server returned non-2xx status code: 403 Forbidden: {body}"
        );
        let cause = FailureCause::of(&Failure::Generic { store: "S3", source: text.into() });
        assert_eq!(cause.to_string(), "SignatureDoesNotMatch, Check your key & signing method.");
        assert!(cause.is_access_denied() && cause.remedy().starts_with("Correct AWS_ACCESS_KEY_ID"));
    }

    #[test]
    fn responses_of_other_clouds_also_become_one_line() {
        let denied = "<?xml version='1.0' encoding='UTF-8'?><Error><Code>AccessDenied</Code><Message>Access denied.</Message>\
                      <Details>a@b.iam.gserviceaccount.com does not have storage.objects.list access.</Details></Error>";
        let azure = "<Error><Code>AuthenticationFailed</Code><Message>Server failed to authenticate the request.\n\
                     RequestId:1\nTime:2026-12-24T08:46:36Z</Message></Error>";
        let token = r#"{"error":"invalid_request","error_description":"AADSTS70021: No matching federated identity record found.\r\nTrace ID: 1"}"#;
        for (status, body, expected, remedy) in [
            (
                "403 Forbidden",
                denied,
                "AccessDenied, a@b.iam.gserviceaccount.com does not have storage.objects.list access.",
                "Allow these credentials",
            ),
            (
                "403 Forbidden",
                azure,
                "AuthenticationFailed, Server failed to authenticate the request.",
                "Correct the credentials",
            ),
            (
                "400 Bad Request",
                token,
                "400 Bad Request, AADSTS70021: No matching federated identity record found.",
                "Correct the credentials",
            ),
        ] {
            let cause = FailureCause::read(status, body);
            assert_eq!(cause.to_string(), expected);
            assert!(cause.is_access_denied() && cause.remedy().starts_with(remedy), "{}", cause.remedy());
        }
    }

    #[test]
    fn expired_credentials_count_as_denied_but_a_full_destination_or_cold_object_does_not() {
        let code = |code: &str| format!("<Error><Code>{code}</Code><Message>It says so.</Message></Error>");
        let deleted = r#"{"error":"invalid_grant","error_description":"Invalid JWT Signature."}"#.to_owned();
        for (status, body, is_access_denied, remedy) in [
            ("400 Bad Request", code("ExpiredToken"), true, "Get new credentials"),
            ("400 Bad Request", deleted, true, "Correct the credentials"),
            ("400 Bad Request", code("InvalidArgument"), false, "Retry when"),
            ("403 Forbidden", code("QuotaExceeded"), false, "Free up space"),
            ("403 Forbidden", code("InvalidObjectState"), false, "Retrieve the object"),
            ("409 Conflict", code("BlobArchived"), false, "Retrieve the object"),
        ] {
            let cause = FailureCause::read(status, &body);
            assert_eq!(cause.is_access_denied(), is_access_denied, "{cause}");
            assert!(cause.remedy().starts_with(remedy), "{cause}: {}", cause.remedy());
        }
        let elsewhere = "Received redirect without LOCATION, this normally indicates an incorrectly configured region";
        let cause = FailureCause::of(&Failure::Generic { store: "S3", source: elsewhere.into() });
        assert!(cause.remedy().starts_with("Set AWS_REGION"), "{cause}: {}", cause.remedy());
    }

    #[test]
    fn an_empty_response_and_a_local_error_are_reported_as_they_are() {
        let bare = FailureCause::read("503 Service Unavailable", "");
        assert_eq!(bare.to_string(), "503 Service Unavailable");
        let full = std::io::Error::other("No space left on device (os error 28)");
        let cause = FailureCause::of(&Failure::Generic { store: "LocalFileSystem", source: full.into() });
        assert!(
            cause.to_string().starts_with("No space left on device") && cause.remedy().starts_with("Free up space")
        );
    }
}
