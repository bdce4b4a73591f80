//! The envelope of every stored object: compressed, checksummed or encrypted, and bound to its path, so that no object
//! can be substituted for another.
//!
//! An object starts with eight bytes for the format and one for the kind, followed by:
//! - plain: the SHA-256 of path and body, and the body;
//! - encrypted: the id of the key, nonce, and the body in AES-256-GCM under a separate key, which is derived from the path.
//!
//! The body is the length of the content, and the content compressed with zstd.

use std::path::{Path, PathBuf};

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};
use ring::{digest, hmac};

const FORMAT: [u8; 8] = *b"quorbak1";
const PLAIN: u8 = 0;
const ENCRYPTED: u8 = 1;
const KEY_BYTES: usize = 32;
const KEY_ID_BYTES: usize = 4;
const DIGEST_BYTES: usize = 32;
/// Greater than the longest row in etcd's file format. A greater length indicates corruption.
const CONTENT_BYTES_MAX: u64 = 1 << 30;
/// The zstd level: one CPU second for about 400 MiB.
const LEVEL: i32 = 1;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the key in {}: {source}", .path.display())]
    KeyFile { path: PathBuf, source: std::io::Error },
    #[error("{} holds no key: expected 64 hexadecimal digits, as printed by `openssl rand -hex 32`", .path.display())]
    Key { path: PathBuf },
    #[error("{path} is corrupt: {reason}")]
    Damaged { path: String, reason: &'static str },
    #[error("{path} was written by a newer version: use that version")]
    Later { path: String },
    #[error(
        "{path} is encrypted with the key {id}: pass that key with --encryption-key-file, or as \
         encryptionKeySecret of the destination"
    )]
    NeedsKey { path: String, id: String },
    #[error("{path} is not encrypted, although the rest of the archive is: it was put there by something else")]
    NotEncrypted { path: String },
    #[error("the system's random number generator failed")]
    Random,
}

/// The key that backups are encrypted with.
#[derive(Clone)]
pub struct Key(hmac::Key);

impl Key {
    /// # Errors
    /// The file does not exist, or contains no key.
    pub fn read(path: &Path) -> Result<Key, Error> {
        let text = std::fs::read_to_string(path).map_err(|source| Error::KeyFile { path: path.to_owned(), source })?;
        Key::parse(&text).ok_or_else(|| Error::Key { path: path.to_owned() })
    }

    fn parse(text: &str) -> Option<Key> {
        let bytes =
            hex::decode(text.trim_start_matches('\u{feff}').trim()).ok().filter(|bytes| bytes.len() == KEY_BYTES)?;
        Some(Key(hmac::Key::new(hmac::HMAC_SHA256, &bytes)))
    }

    fn derive(&self, purpose: &str, of: &[u8]) -> hmac::Tag {
        let mut context = hmac::Context::with_key(&self.0);
        context.update(purpose.as_bytes());
        context.update(&[0]);
        context.update(of);
        context.sign()
    }

    /// Distinguishes keys, and reveals nothing else about them.
    pub fn id(&self) -> String {
        hex::encode(&self.derive("id", b"").as_ref()[..KEY_ID_BYTES])
    }
}

/// Seals and opens objects. Without a key, objects get a checksum and are not encrypted.
#[derive(Clone, Default)]
pub struct Seal(pub Option<Key>);

fn corrupt(path: &str, reason: &'static str) -> Error {
    Error::Damaged { path: path.to_owned(), reason }
}

fn checksum(path: &str, body: &[u8]) -> digest::Digest {
    let mut context = digest::Context::new(&digest::SHA256);
    context.update(path.as_bytes());
    context.update(&[0]);
    context.update(body);
    context.finish()
}

impl Seal {
    /// The name of a part. Without the key, it reveals nothing about the content.
    pub fn part_id(&self, content: &[u8]) -> String {
        match &self.0 {
            None => hex::encode(digest::digest(&digest::SHA256, content)),
            Some(key) => hex::encode(key.derive("part", content)),
        }
    }

    fn cipher(key: &Key, path: &str) -> LessSafeKey {
        let key = UnboundKey::new(&AES_256_GCM, key.derive("object", path.as_bytes()).as_ref());
        LessSafeKey::new(key.expect("an HMAC-SHA256 has the length of a key of AES-256"))
    }

    /// # Errors
    /// The system's random number generator failed.
    pub fn close(&self, path: &str, content: &[u8]) -> Result<Vec<u8>, Error> {
        let mut body = vec![0; size_of::<u64>() + zstd_safe::compress_bound(content.len())];
        let (length, compressed) = body.split_at_mut(size_of::<u64>());
        length.copy_from_slice(&(content.len() as u64).to_le_bytes());
        let bytes =
            zstd_safe::compress(compressed, content, LEVEL).expect("the buffer has the size of zstd's compress bound");
        body.truncate(size_of::<u64>() + bytes);
        let mut object = FORMAT.to_vec();
        let Some(key) = &self.0 else {
            object.push(PLAIN);
            object.extend_from_slice(checksum(path, &body).as_ref());
            object.append(&mut body);
            return Ok(object);
        };
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce).map_err(|_| Error::Random)?;
        let cipher = Seal::cipher(key, path);
        cipher
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut body)
            .expect("objects are far below the size limit of AES-GCM");
        object.push(ENCRYPTED);
        object.extend_from_slice(&key.derive("id", b"").as_ref()[..KEY_ID_BYTES]);
        object.extend_from_slice(&nonce);
        object.append(&mut body);
        Ok(object)
    }

    /// The content of an object.
    ///
    /// # Errors
    /// The object is corrupt, was stored under another path, or needs another key.
    pub fn open(&self, path: &str, object: &[u8]) -> Result<Vec<u8>, Error> {
        let (format, rest) = object.split_first_chunk::<8>().ok_or_else(|| corrupt(path, "it is too short"))?;
        if *format != FORMAT {
            let is_later = format[..7] == FORMAT[..7];
            return Err(if is_later {
                Error::Later { path: path.to_owned() }
            } else {
                corrupt(path, "it is not in Quorate's backup format")
            });
        }
        match (rest.split_first(), &self.0) {
            (Some((&PLAIN, _)), Some(_)) => Err(Error::NotEncrypted { path: path.to_owned() }),
            (Some((&PLAIN, rest)), None) => {
                let (expected, body) =
                    rest.split_at_checked(DIGEST_BYTES).ok_or_else(|| corrupt(path, "it is too short"))?;
                if checksum(path, body).as_ref() != expected {
                    return Err(corrupt(path, "its checksum does not match"));
                }
                unpack(path, body)
            }
            (Some((&ENCRYPTED, rest)), key) => {
                let (id, rest) = rest.split_at_checked(KEY_ID_BYTES).ok_or_else(|| corrupt(path, "it is too short"))?;
                let id = hex::encode(id);
                let key = key.as_ref().filter(|key| key.id() == id);
                let key = key.ok_or_else(|| Error::NeedsKey { path: path.to_owned(), id })?;
                let (nonce, body) =
                    rest.split_first_chunk::<NONCE_LEN>().ok_or_else(|| corrupt(path, "it is too short"))?;
                let (nonce, mut body) = (Nonce::assume_unique_for_key(*nonce), body.to_vec());
                let opened = Seal::cipher(key, path).open_in_place(nonce, Aad::empty(), &mut body);
                unpack(path, opened.map_err(|_| corrupt(path, "it fails authenticated decryption"))?)
            }
            _ => Err(corrupt(path, "its kind is unknown")),
        }
    }
}

fn unpack(path: &str, body: &[u8]) -> Result<Vec<u8>, Error> {
    let (length, compressed) = body.split_first_chunk::<8>().ok_or_else(|| corrupt(path, "it is too short"))?;
    let length = u64::from_le_bytes(*length);
    let length = usize::try_from(length).ok().filter(|_| length <= CONTENT_BYTES_MAX);
    let mut content = vec![0; length.ok_or_else(|| corrupt(path, "its length is out of range"))?];
    match zstd_safe::decompress(&mut content[..], compressed) {
        Ok(bytes) if bytes == content.len() => Ok(content),
        _ => Err(corrupt(path, "it cannot be decompressed")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seals() -> [Seal; 2] {
        [Seal(None), Seal(Key::parse(&"0f".repeat(32)))]
    }

    #[test]
    fn a_sealed_object_opens_only_under_its_own_path() {
        for seal in seals() {
            for content in [&b""[..], b"some text", &[7; 100_000]] {
                let object = seal.close("full/a", content).unwrap();
                assert_eq!(seal.open("full/a", &object).unwrap(), content);
                assert!(matches!(seal.open("full/b", &object), Err(Error::Damaged { .. })));
            }
        }
    }

    #[test]
    fn an_object_stored_in_format_1_opens() {
        let stored = [
            "71756f7262616b310030e930cacd66f1b118ac695ada3f9d6bf822c9be84fc72b7392d75906d82fd16090000000000000028b52ffd0048\
             490000736f6d652074657874",
            "71756f7262616b31014c999b14000102030405060708090a0bfeb4674b8692a3ade2dcad53dced879b589d5ec32a192b82f672cc9fafe2\
             a923e62bfa40cff0d97e5cf4",
        ];
        for (seal, object) in seals().iter().zip(stored) {
            assert_eq!(seal.open("full/a", &hex::decode(object).unwrap()).unwrap(), b"some text");
        }
    }

    #[test]
    fn a_flipped_bit_or_truncation_is_detected() {
        for seal in seals() {
            let object = seal.close("a", b"some text").unwrap();
            for bit in 0..object.len() * 8 {
                let mut changed = object.clone();
                changed[bit / 8] ^= 1 << (bit % 8);
                assert!(seal.open("a", &changed).is_err(), "bit {bit}");
            }
            assert!((0..object.len()).all(|end| seal.open("a", &object[..end]).is_err()));
        }
    }

    #[test]
    fn a_wrong_missing_or_unexpected_key_is_reported() {
        let [plain, ours] = seals();
        let other = Seal(Key::parse(&"1f".repeat(32)));
        let object = ours.close("a", b"secret text").unwrap();
        assert!(!object.windows(6).any(|window| window == b"secret"));
        let id = ours.0.as_ref().unwrap().id();
        for seal in [&plain, &other] {
            assert!(matches!(seal.open("a", &object), Err(Error::NeedsKey { id: needed, .. }) if needed == id));
        }
        let open = plain.close("a", b"text").unwrap();
        assert!(matches!(ours.open("a", &open), Err(Error::NotEncrypted { .. })));
        assert_ne!(ours.part_id(b"text"), plain.part_id(b"text"));
        assert_eq!(ours.part_id(b"text"), seals()[1].part_id(b"text"));
    }

    #[test]
    fn the_id_of_a_key_is_what_openssl_computes() {
        // printf 'id\0' | openssl dgst -sha256 -mac HMAC -macopt hexkey:1f1f…
        assert_eq!(Key::parse(&"1f".repeat(32)).unwrap().id(), "94f498ce");
    }

    #[test]
    fn a_key_is_64_hexadecimal_digits() {
        assert!(Key::parse(&format!("\u{feff}{}\r\n", "aB".repeat(32))).is_some());
        for text in ["", "ab", &"g".repeat(64), &"a".repeat(62), &"a".repeat(66)] {
            assert!(Key::parse(text).is_none(), "{text}");
        }
    }
}
