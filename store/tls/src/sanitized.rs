//! A sanitized copy of a certificate for webpki, without the parts that Go ignores and webpki rejects.
//!
//! webpki reads only version 3. It rejects a CA as an end-entity certificate, critical policies, the usage "any" and
//! dates before 1970. The copy lacks only these, and the constraints that `constraints` checks on the original. Its
//! signature would be invalid, so [`Originals`] verifies the signature of the original instead.

use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm};
use x509_parser::asn1_rs::{Any, FromDer, ParseResult};

const SEQUENCE: u8 = 0x30;
const BOOLEAN: u8 = 0x01;
/// The numbered fields of a certificate (RFC 5280, 4.1).
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;

/// The field that says version 3.
const VERSION_3: [u8; 5] = [VERSION, 3, 2, 1, 2];

/// The ids of some extensions (RFC 5280, 4.2.1), and of one usage.
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
/// The last numbers in the ids of name constraints, policies, policy mappings, policy constraints and inhibitAnyPolicy.
const CHECKED_ELSEWHERE: [u8; 5] = [30, 32, 33, 36, 54];
const USAGES: &[u8] = &[0x55, 0x1d, 37];
const ANY_USAGE: &[u8] = &[0x55, 0x1d, 37, 0];

/// The role of a certificate in its chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// An end-entity certificate.
    Leaf,
    /// The certificate of a CA, which must be marked as one.
    Issuer,
}

#[derive(Debug)]
pub struct Shown {
    pub certificate: CertificateDer<'static>,
    /// The signed part of the copy.
    signed: Vec<u8>,
    /// The part that the issuer has really signed.
    original: Vec<u8>,
}

impl Shown {
    /// `None` if this is not a certificate.
    pub fn of(certificate: &[u8], role: Role) -> Option<Shown> {
        let mut rest = certificate;
        let mut parts = take(&mut rest)?.contents;
        if !rest.is_empty() {
            return None;
        }
        let original = take(&mut parts)?;
        let signed = element(SEQUENCE, &fields(original.contents, role)?);
        let certificate = element(SEQUENCE, &[signed.as_slice(), parts].concat());
        Some(Shown { certificate: certificate.into(), signed, original: original.whole.to_vec() })
    }
}

/// An end-entity certificate in a form that webpki can read; unchanged if it cannot be parsed.
pub fn readable(certificate: &CertificateDer<'_>) -> CertificateDer<'static> {
    let shown = Shown::of(certificate, Role::Leaf).map(|shown| shown.certificate);
    shown.unwrap_or_else(|| certificate.clone().into_owned())
}

/// The index of the original whose signature [`Originals`] verifies for this copy.
///
/// Invariant: constraints are checked on that original. A client may send another one with the same copy, from which it has removed them.
pub(crate) fn source(shown: &[Shown], copy: &CertificateDer<'_>) -> Option<usize> {
    let signed = &shown.iter().find(|shown| shown.certificate == *copy)?.signed;
    shown.iter().position(|shown| shown.signed == *signed)
}

/// Verifies the signatures of the originals when webpki asks for those of the copies.
#[derive(Debug)]
pub struct Originals<'a> {
    pub algorithm: &'static dyn SignatureVerificationAlgorithm,
    pub shown: &'a [Shown],
}

impl SignatureVerificationAlgorithm for Originals<'_> {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let shown = self.shown.iter().find(|shown| shown.signed == message);
        let message = shown.map_or(message, |shown| shown.original.as_slice());
        self.algorithm.verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

/// One element of DER.
struct Element<'a> {
    tag: u8,
    contents: &'a [u8],
    /// The element with its tag and length.
    whole: &'a [u8],
}

/// Removes the first element from the input.
fn take<'a>(input: &mut &'a [u8]) -> Option<Element<'a>> {
    let all = *input;
    let parsed: ParseResult<'a, Any<'a>> = Any::from_der(all);
    let (rest, any) = parsed.ok()?;
    *input = rest;
    Some(Element { tag: *all.first()?, contents: any.data, whole: &all[..all.len() - rest.len()] })
}

fn element(tag: u8, contents: &[u8]) -> Vec<u8> {
    let length = contents.len().to_be_bytes();
    let length = &length[length.iter().take_while(|byte| **byte == 0).count()..];
    let mut out = vec![tag];
    match length {
        [] => out.push(0),
        [short @ 0..=0x7f] => out.push(*short),
        _ => {
            out.push(0x80 | length.len() as u8);
            out.extend_from_slice(length);
        }
    }
    out.extend_from_slice(contents);
    out
}

/// The signed fields as those of version 3, without the ignored extensions.
fn fields(mut signed: &[u8], role: Role) -> Option<Vec<u8>> {
    let mut rest = signed;
    let first = take(&mut rest)?;
    if first.tag == VERSION {
        // Version 1, 2 or 3. Certificates without this field are of version 1.
        if !matches!(first.contents, [2, 1, 0..=2]) {
            return None;
        }
        signed = rest;
    }
    let mut copy = VERSION_3.to_vec();
    while !signed.is_empty() {
        let field = take(&mut signed)?;
        if field.tag != EXTENSIONS {
            copy.extend_from_slice(since_1970(&field).as_deref().unwrap_or(field.whole));
            continue;
        }
        let mut list = field.contents;
        let mut extensions = take(&mut list)?.contents;
        let mut kept = Vec::new();
        while !extensions.is_empty() {
            let extension = take(&mut extensions)?;
            if !is_ignored(extension.contents, role) {
                kept.extend_from_slice(extension.whole);
            }
        }
        copy.extend(element(EXTENSIONS, &element(SEQUENCE, &kept)));
    }
    Some(copy)
}

/// A validity that starts in 1970, if the field is one that starts earlier. Go writes the year 1 for an unset date.
fn since_1970(field: &Element<'_>) -> Option<Vec<u8>> {
    const EPOCH: &[u8] = b"\x17\x0d700101000000Z";
    let (not_after, not_before) = x509_parser::time::ASN1Time::from_der(field.contents).ok()?;
    (field.tag == SEQUENCE && not_before.timestamp() < 0).then(|| element(SEQUENCE, &[EPOCH, not_after].concat()))
}

fn is_ignored(mut extension: &[u8], role: Role) -> bool {
    match take(&mut extension).map(|name| name.contents) {
        Some(BASIC_CONSTRAINTS) => role == Role::Leaf,
        Some([0x55, 0x1d, id]) if CHECKED_ELSEWHERE.contains(id) => true,
        Some(USAGES) => has_any_usage(extension).unwrap_or(false),
        _ => false,
    }
}

/// Whether the usages contain "any". The input is what follows the name of the extension.
fn has_any_usage(mut extension: &[u8]) -> Option<bool> {
    let mut value = take(&mut extension)?;
    if value.tag == BOOLEAN {
        value = take(&mut extension)?;
    }
    let mut usages = take(&mut value.contents)?.contents;
    while !usages.is_empty() {
        if take(&mut usages)?.contents == ANY_USAGE {
            return Some(true);
        }
    }
    Some(false)
}
