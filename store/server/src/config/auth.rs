//! Parses `--auth-token` in every form that etcd accepts: `simple`, or
//! `jwt,pub-key=FILE,priv-key=FILE,sign-method=RS256,ttl=10m`.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use super::error::Error;
use super::value;

/// The same default as in etcd.
const TTL_DEFAULT: Duration = Duration::from_secs(300);

/// The type of token that users receive after password authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Tokens {
    /// Random tokens, which expire this long after their last use.
    Simple {
        life: Duration,
    },
    Jwt(Jwt),
}

/// Signed tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Jwt {
    pub method: SignMethod,
    /// Either key is sufficient to verify tokens.
    pub public_key: Option<PathBuf>,
    pub private_key: Option<PathBuf>,
    pub life: Duration,
}

macro_rules! methods {
    ($($name:ident)*) => {
        /// A signing algorithm, named as in RFC 7518.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum SignMethod {
            $($name),*
        }

        impl SignMethod {
            pub const ALL: &[SignMethod] = &[$(SignMethod::$name),*];
        }
    };
}

methods! { HS256 HS384 HS512 RS256 RS384 RS512 PS256 PS384 PS512 ES256 ES384 ES512 EdDSA }

impl fmt::Display for SignMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

impl SignMethod {
    pub fn is_hmac(self) -> bool {
        matches!(self, SignMethod::HS256 | SignMethod::HS384 | SignMethod::HS512)
    }

    pub fn is_rsa(self) -> bool {
        use SignMethod::{PS256, PS384, PS512, RS256, RS384, RS512};
        matches!(self, RS256 | RS384 | RS512 | PS256 | PS384 | PS512)
    }
}

/// `simple_ttl_s` is the value of `--auth-token-ttl`; 0 selects the default.
pub(super) fn tokens(text: &str, simple_ttl_s: u64) -> Result<Tokens, Error> {
    let invalid = |reason: String| Error::AuthToken { text: text.to_owned(), reason };
    let mut parts = text.split(',');
    let kind = parts.next().unwrap_or_default();
    let (mut public_key, mut private_key, mut method, mut life) = (None, None, None, None);
    for part in parts {
        let (name, value) = part.split_once('=').ok_or_else(|| invalid(format!("{part:?} is not name=value")))?;
        let is_new = match name {
            "pub-key" => public_key.replace(PathBuf::from(value)).is_none(),
            "priv-key" => private_key.replace(PathBuf::from(value)).is_none(),
            "sign-method" => {
                let known = SignMethod::ALL.iter().copied().find(|known| known.to_string() == value);
                let known = known.ok_or_else(|| {
                    let all: Vec<String> = SignMethod::ALL.iter().map(SignMethod::to_string).collect();
                    invalid(format!("sign-method {value:?} is not one of {}", all.join(", ")))
                })?;
                method.replace(known).is_none()
            }
            "ttl" => {
                let ttl = value::go_duration(value).map_err(|error| invalid(error.to_string()))?;
                life.replace(ttl).is_none()
            }
            _ => {
                return Err(invalid(format!("unknown option {name:?}: use pub-key, priv-key, sign-method and ttl")));
            }
        };
        if !is_new {
            return Err(invalid(format!("{name} is given twice")));
        }
    }
    match kind {
        "simple" => {
            let life = if simple_ttl_s == 0 { TTL_DEFAULT } else { Duration::from_secs(simple_ttl_s) };
            Ok(Tokens::Simple { life })
        }
        "jwt" => {
            let method = method.ok_or_else(|| invalid("sign-method is missing".to_owned()))?;
            Ok(Tokens::Jwt(Jwt { method, public_key, private_key, life: life.unwrap_or(TTL_DEFAULT) }))
        }
        _ => Err(invalid(format!("unknown token type {kind:?}: use simple or jwt"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_type_is_parsed_with_its_options() {
        assert_eq!(tokens("simple", 3), Ok(Tokens::Simple { life: Duration::from_secs(3) }));
        assert_eq!(tokens("simple", 0), Ok(Tokens::Simple { life: TTL_DEFAULT }));
        let jwt = Jwt {
            method: SignMethod::ES512,
            public_key: Some("p".into()),
            private_key: None,
            life: Duration::from_secs(600),
        };
        assert_eq!(tokens("jwt,pub-key=p,sign-method=ES512,ttl=10m", 300), Ok(Tokens::Jwt(jwt.clone())));
        let jwt = Jwt { public_key: None, private_key: Some("k=1".into()), life: TTL_DEFAULT, ..jwt };
        assert_eq!(tokens("jwt,sign-method=ES512,priv-key=k=1", 300), Ok(Tokens::Jwt(jwt)));
    }

    #[test]
    fn an_invalid_token_setting_is_rejected_with_its_reason() {
        for (text, reason) in [
            ("", "unknown token type"),
            ("jwt", "sign-method is missing"),
            ("jwt,sign-method", "not name=value"),
            ("jwt,sign-method=none", "sign-method \"none\" is not one of HS256"),
            ("jwt,sign-method=RS256,sign-method=RS256", "twice"),
            ("jwt,sign-method=RS256,ttl=5", "missing unit"),
            ("jwt,key=x", "unknown option \"key\""),
        ] {
            let error = tokens(text, 300).unwrap_err().to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
