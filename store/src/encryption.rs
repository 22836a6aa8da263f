//! Encrypts the files of backups with AES-256-GCM, in blocks that can be read alone.
//!
//! Each file has a key of its own, which HKDF-SHA256 (RFC 5869) derives from the operator's key and a random salt.
//! A block's nonce is its number, so no nonce repeats under one key and no block can be moved.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;

/// Plain bytes of a block. It divides the sizes of parts, and its tag adds 0.02 %.
pub(crate) const BLOCK_BYTES: u64 = 64 << 10;
const TAG_BYTES: u64 = 16;
const KEY_BYTES: usize = 32;

/// The keys of a key file. The first one encrypts, and all decrypt. The default has none. Cheap to clone.
#[derive(Clone, Default)]
pub struct KeyRing(Arc<[(u64, [u8; KEY_BYTES])]>);

/// The key of one file.
#[derive(Clone)]
pub(crate) struct FileKey(Arc<LessSafeKey>);

impl KeyRing {
    /// Reads one key of 64 hexadecimal digits a line. An error does not repeat the text.
    pub fn parse(text: &str) -> Result<Self, String> {
        let lines =
            (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let keys = lines.map(|(number, line): (usize, &str)| {
            let key = from_hex(line).and_then(|bytes| <[u8; KEY_BYTES]>::try_from(bytes).ok());
            key.map(|key| (id_of(&key), key)).ok_or_else(|| format!("line {number} is not 64 hexadecimal digits"))
        });
        let keys: Vec<_> = keys.collect::<Result<_, _>>()?;
        if keys.is_empty() { Err("it has no key".to_owned()) } else { Ok(Self(keys.into())) }
    }

    /// The id of the key that encrypts; 0 without a key.
    pub(crate) fn current_id(&self) -> u64 {
        self.0.first().map_or(0, |(id, _)| *id)
    }

    /// `None` if the ring lacks that key. `context` must be the same when the file is read.
    pub(crate) fn derive(&self, id: u64, salt: &[u8], context: &str) -> Option<FileKey> {
        let (_, key) = self.0.iter().find(|(known, _)| *known == id)?;
        let (secret, context) = (Salt::new(HKDF_SHA256, salt).extract(key), [context.as_bytes()]);
        let key = UnboundKey::from(secret.expand(&context, &AES_256_GCM).ok()?);
        Some(FileKey(Arc::new(LessSafeKey::new(key))))
    }
}

impl FileKey {
    /// `position` is that of `plain` in its file, and the start of a block.
    pub fn encrypt(&self, position: u64, plain: &[u8]) -> Vec<u8> {
        assert!(position.is_multiple_of(BLOCK_BYTES), "a nonce would be used twice");
        let mut encrypted = Vec::with_capacity(encrypted_bytes(plain.len() as u64) as usize);
        for (number, block) in (position / BLOCK_BYTES..).zip(plain.chunks(BLOCK_BYTES as usize)) {
            let start = encrypted.len();
            encrypted.extend_from_slice(block);
            let tag = self.0.seal_in_place_separate_tag(nonce(number), Aad::empty(), &mut encrypted[start..]);
            encrypted.extend_from_slice(tag.expect("a block is far below the limit of GCM").as_ref());
        }
        encrypted
    }

    /// The plain bytes from `position` on; `None` if a block was changed.
    pub fn decrypt(&self, position: u64, encrypted: &[u8]) -> Option<Vec<u8>> {
        let mut plain = Vec::with_capacity(encrypted.len());
        for (number, block) in (position / BLOCK_BYTES..).zip(encrypted.chunks((BLOCK_BYTES + TAG_BYTES) as usize)) {
            let start = plain.len();
            plain.extend_from_slice(block);
            let length = self.0.open_in_place(nonce(number), Aad::empty(), &mut plain[start..]).ok()?.len();
            plain.truncate(start + length);
        }
        Some(plain)
    }
}

impl fmt::Debug for KeyRing {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_list().entries(self.0.iter().map(|(id, _)| format!("{id:016x}"))).finish()
    }
}

pub(crate) fn encrypted_bytes(plain_bytes: u64) -> u64 {
    plain_bytes.saturating_add(plain_bytes.div_ceil(BLOCK_BYTES) * TAG_BYTES)
}

/// The whole blocks around a range of a file with `file_bytes`, as plain positions.
pub(crate) fn blocks_around(range: &Range<u64>, file_bytes: u64) -> Range<u64> {
    range.start / BLOCK_BYTES * BLOCK_BYTES..range.end.next_multiple_of(BLOCK_BYTES).min(file_bytes)
}

fn nonce(block: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&block.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

/// A public name of the key, and never 0.
fn id_of(key: &[u8]) -> u64 {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), b"key id");
    tag.as_ref().first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes)).max(1)
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16).map(|digit| digit as u8);
    text.as_bytes().chunks(2).map(|pair| Some(digit(&pair[0])? * 16 + digit(pair.get(1)?)?)).collect()
}
