//! Puts the cause of a failure into one line. Buckets answer with XML, and servers that give tokens with JSON. The client wraps both several
//! times.

use std::fmt;

use http::StatusCode;
use object_store::Error as Failure;
use quorate_api::error::innermost;
use serde_json::Value;

/// How the client's text for a server's answer begins: the status follows, then `: ` and the body.
const STATUS: &str = "status code: ";

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Answer {
    /// The status of HTTP, such as `403 Forbidden`; empty if there was no answer, and for a folder.
    status: String,
    /// The error code, such as `AccessDenied`; empty if the server sent none.
    code: String,
    message: String,
    /// Whether a server that gives tokens does not take the credentials.
    is_denied: bool,
}

/// How the messages of Azure's authority for applications begin.
const AUTHORITY: &str = "AADSTS";
/// Codes for credentials that have ended. Their status is that of any wrong request.
const ENDED: [&str; 4] = ["ExpiredToken", "InvalidToken", "TokenRefreshRequired", "InvalidAuthenticationInfo"];
/// Codes with which STS rejects a web identity token.
const REJECTED_IDENTITY: [&str; 3] = ["InvalidIdentityToken", "ExpiredTokenException", "IDPRejectedClaim"];
/// Parts of Azure's messages for a blob that cannot be deleted. The client drops the error codes of a batch, so only the text is available.
const PROTECTED: [&str; 3] = ["blob is immutable", "blob has snapshots", "currently a lease on the blob"];
/// What the `error` of a server that gives tokens is when it does not take the credentials, such as a key that was deleted (RFC 6749).
const DENIALS: [&str; 3] = ["invalid_grant", "invalid_client", "unauthorized_client"];
/// Codes for objects in a storage class from which they cannot be read at once.
const COLD: [&str; 2] = ["InvalidObjectState", "BlobArchived"];

/// The text of an XML element.
fn element(body: &str, name: &str) -> Option<String> {
    let (_, rest) = body.split_once(&format!("<{name}>"))?;
    let (text, _) = rest.split_once(&format!("</{name}>"))?;
    let signs = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&#34;", "\""),
        ("&apos;", "'"),
        ("&#39;", "'"),
        ("&amp;", "&"),
    ];
    Some(signs.into_iter().fold(text.trim().to_owned(), |text, (sign, meant)| text.replace(sign, meant)))
}

/// The text of an error in JSON.
fn described(body: &Value) -> Option<String> {
    let texts = [body.get("error_description"), body.pointer("/error/message"), body.get("error")];
    texts.into_iter().flatten().find_map(Value::as_str).map(str::to_owned)
}

/// The response to a deletion in Azure's Blob Batch, which the client reports as `Bulk delete request failed …: REASON (code: STATUS)`.
fn of_batch(text: &str) -> Option<Answer> {
    let (_, response) = text.strip_prefix("Bulk delete request failed ")?.split_once(": ")?;
    let (reason, status) = response.strip_suffix(')')?.rsplit_once(" (code: ")?;
    let status: StatusCode = status.parse().ok()?;
    let message = if status.canonical_reason() == Some(reason) { "" } else { reason };
    Some(Answer { status: status.to_string(), message: message.to_owned(), ..Answer::default() })
}

impl Answer {
    pub fn of(failure: &Failure) -> Answer {
        let text = failure.to_string();
        match text.split_once(STATUS) {
            Some((_, answer)) => {
                let (status, body) = answer.split_once(": ").unwrap_or((answer, ""));
                Answer::read(status, body)
            }
            // Some servers begin with a successful status, and send the error afterwards.
            None if text.contains("<Code>") => Answer::read("", &text),
            None => {
                let message = innermost(failure);
                of_batch(&message).unwrap_or(Answer { message, ..Answer::default() })
            }
        }
    }

    pub fn read(status: &str, body: &str) -> Answer {
        let text = |name| element(body, name).filter(|text| !text.is_empty());
        let json: Value = serde_json::from_str(body.trim()).unwrap_or_default();
        let is_denied = json.get("error").and_then(Value::as_str).is_some_and(|error| DENIALS.contains(&error));
        // Google's message is only that access is denied; the details say to whom, and what for. Azure's has the id of the request and the
        // time in further lines.
        let message = text("Details").or_else(|| text("Message")).or_else(|| described(&json)).unwrap_or_default();
        let message = message.lines().next().unwrap_or_default().to_owned();
        Answer { status: status.trim().to_owned(), code: text("Code").unwrap_or_default(), message, is_denied }
    }

    /// Whether the credentials are the problem.
    pub fn is_refusal(&self) -> bool {
        let is_forbidden = ["401", "403"].iter().any(|status| self.status.starts_with(status));
        // Some servers have the same status for a quota, and for an object that is not at hand.
        (is_forbidden && !self.is_full() && !self.is_cold())
            || self.is_denied
            || self.message.starts_with(AUTHORITY)
            || ENDED.contains(&self.code.as_str())
            || REJECTED_IDENTITY.contains(&self.code.as_str())
            || self.is_protected()
    }

    /// Whether a permission is missing. S3 also responds like this for a missing object, unless the caller may list the whole bucket.
    pub(super) fn is_forbidden(&self) -> bool {
        self.status.starts_with("403") && self.is_refusal() && !self.is_protected()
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

    /// Whether the place has no room.
    pub fn is_full(&self) -> bool {
        let says = |text: &str| self.message.contains(text);
        let has_code = ["QuotaExceeded", "XMinioStorageFull"].contains(&self.code.as_str());
        has_code || says("No space left on device") || says("quota exceeded")
    }

    /// Whether this user may not write into a folder.
    pub fn is_read_only(&self) -> bool {
        self.message.contains("Permission denied") || self.message.contains("Read-only file system")
    }

    /// Whether the object was moved to a storage class from which it first has to be brought back.
    pub fn is_cold(&self) -> bool {
        COLD.contains(&self.code.as_str())
    }

    /// What the user can do.
    pub fn remedy(&self) -> &'static str {
        let says = |text: &str| self.message.contains(text);
        match self.code.as_str() {
            "NoSuchBucket" | "ContainerNotFound" => "Make the bucket, or correct its name",
            "InvalidAccessKeyId" | "SignatureDoesNotMatch" => {
                "Correct AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY: the server knows others"
            }
            "AuthenticationFailed" | "InvalidAuthenticationInfo" | "AuthenticationRequired" => {
                "Correct the credentials: the server knows others"
            }
            "AuthorizationFailure" => {
                "Correct the credentials, or let this machine through the firewall of the account"
            }
            "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired" => "Get new credentials: these have ended",
            "RequestTimeTooSkewed" => "Set the clock of this machine",
            "AuthorizationHeaderMalformed" | "PermanentRedirect" | "IllegalLocationConstraintException" => {
                "Set AWS_REGION to the region of the bucket"
            }
            _ if says("incorrectly configured region") => "Set AWS_REGION to the region of the bucket",
            code if REJECTED_IDENTITY.contains(&code) => {
                "Check the token in AWS_WEB_IDENTITY_TOKEN_FILE, and that the STS endpoint trusts its issuer"
            }
            _ if says("invalid peer certificate") => {
                "Set AWS_CA_BUNDLE to the server's CA or self-signed certificate, and use a host name that the certificate is valid for"
            }
            _ if self.is_protected() => {
                "Keep backups for longer than the immutability policy requires, or remove the blob's legal hold, lease or snapshots"
            }
            _ if says("failed to authenticate the request") => "Correct the credentials: the server knows others",
            _ if self.is_cold() => {
                "Bring it back from its storage class, and let no rule of the bucket move or delete these objects"
            }
            _ if self.message.starts_with(AUTHORITY) => "Correct the credentials, or let this application use them",
            _ if self.is_denied => "Correct the credentials: the server knows others",
            _ if self.is_refusal() => "Let these credentials list, read, write and delete below the prefix",
            _ if self.is_full() => "Make room there",
            _ if self.is_read_only() => "Let this user read and write there",
            _ if self.status.is_empty() => "See whether the place can be reached",
            _ => "Run it again when the server is well",
        }
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Answer { status, code, message, .. } = self;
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
    fn an_answer_in_xml_is_a_line_with_its_code_and_a_remedy() {
        let body = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>SignatureDoesNotMatch</Code><Message>Check your key &amp; \
                    signing method.</Message><Resource>/b/k</Resource><RequestId>1</RequestId></Error>";
        let text = format!(
            "Error performing PUT http://h/b/k in 2ms - Server returned non-2xx status code: 403 Forbidden: {body}"
        );
        let answer = Answer::of(&Failure::Generic { store: "S3", source: text.into() });
        assert_eq!(answer.to_string(), "SignatureDoesNotMatch, Check your key & signing method.");
        assert!(answer.is_refusal() && answer.remedy().starts_with("Correct AWS_ACCESS_KEY_ID"));
    }

    #[test]
    fn what_other_clouds_say_is_a_line_as_well() {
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
                "Let these credentials",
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
            let answer = Answer::read(status, body);
            assert_eq!(answer.to_string(), expected);
            assert!(answer.is_refusal() && answer.remedy().starts_with(remedy), "{}", answer.remedy());
        }
    }

    #[test]
    fn credentials_that_have_ended_are_refused_whatever_the_status_and_a_full_place_or_a_cold_object_is_no_refusal() {
        let code = |code: &str| format!("<Error><Code>{code}</Code><Message>It says so.</Message></Error>");
        let deleted = r#"{"error":"invalid_grant","error_description":"Invalid JWT Signature."}"#.to_owned();
        for (status, body, is_refusal, remedy) in [
            ("400 Bad Request", code("ExpiredToken"), true, "Get new credentials"),
            ("400 Bad Request", deleted, true, "Correct the credentials"),
            ("400 Bad Request", code("InvalidArgument"), false, "Run it again"),
            ("403 Forbidden", code("QuotaExceeded"), false, "Make room"),
            ("403 Forbidden", code("InvalidObjectState"), false, "Bring it back"),
            ("409 Conflict", code("BlobArchived"), false, "Bring it back"),
        ] {
            let answer = Answer::read(status, &body);
            assert_eq!(answer.is_refusal(), is_refusal, "{answer}");
            assert!(answer.remedy().starts_with(remedy), "{answer}: {}", answer.remedy());
        }
        let elsewhere = "Received redirect without LOCATION, this normally indicates an incorrectly configured region";
        let answer = Answer::of(&Failure::Generic { store: "S3", source: elsewhere.into() });
        assert!(answer.remedy().starts_with("Set AWS_REGION"), "{answer}: {}", answer.remedy());
    }

    #[test]
    fn a_server_without_words_and_none_at_all_are_told_as_such() {
        let bare = Answer::read("503 Service Unavailable", "");
        assert_eq!(bare.to_string(), "503 Service Unavailable");
        let full = std::io::Error::other("No space left on device (os error 28)");
        let answer = Answer::of(&Failure::Generic { store: "LocalFileSystem", source: full.into() });
        assert!(answer.to_string().starts_with("No space left on device") && answer.remedy().starts_with("Make room"));
    }
}
