//! The checksums of S3 ("Checking object integrity" in its user guide), and the MD5 digest that is an object's ETag.

use base64::{Engine, prelude::BASE64_STANDARD};
use crc_fast::CrcAlgorithm;
use md5::{Digest, Md5};
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ChecksumAlgorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
}

impl ChecksumAlgorithm {
    pub const ALL: [ChecksumAlgorithm; 5] = [Self::Crc32, Self::Crc32c, Self::Crc64Nvme, Self::Sha1, Self::Sha256];

    /// Returns the name in S3's API, such as `CRC32`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Crc32 => "CRC32",
            Self::Crc32c => "CRC32C",
            Self::Crc64Nvme => "CRC64NVME",
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
        }
    }

    /// Returns the algorithm with this name, in any case.
    pub fn parse(name: &str) -> Option<ChecksumAlgorithm> {
        Self::ALL.into_iter().find(|algorithm| algorithm.name().eq_ignore_ascii_case(name))
    }

    pub(crate) fn crc(self) -> Option<CrcAlgorithm> {
        match self {
            Self::Crc32 => Some(CrcAlgorithm::Crc32IsoHdlc),
            Self::Crc32c => Some(CrcAlgorithm::Crc32Iscsi),
            Self::Crc64Nvme => Some(CrcAlgorithm::Crc64Nvme),
            Self::Sha1 | Self::Sha256 => None,
        }
    }

    fn digest_bytes(self) -> usize {
        match self {
            Self::Crc32 | Self::Crc32c => 4,
            Self::Crc64Nvme => 8,
            Self::Sha1 => 20,
            Self::Sha256 => 32,
        }
    }
}

/// The checksum of an object or a part. It is displayed in base64, followed by `-PARTS` if it is composite.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Checksum {
    pub algorithm: ChecksumAlgorithm,
    /// A CRC is big-endian.
    pub digest: Vec<u8>,
    /// The number of parts, if this is the checksum of their checksums (`COMPOSITE`).
    pub parts: Option<u16>,
}

impl Checksum {
    /// Returns the checksum of `bytes`.
    pub fn of(algorithm: ChecksumAlgorithm, bytes: &[u8]) -> Checksum {
        let mut hasher = Hasher::new(algorithm);
        hasher.update(bytes);
        hasher.finish()
    }

    /// Parses the displayed form. Returns `None` if it is malformed, or has the wrong length for the algorithm.
    pub fn parse(algorithm: ChecksumAlgorithm, text: &str) -> Option<Checksum> {
        let (digest, parts) = match text.split_once('-') {
            Some((digest, parts)) => (digest, Some(parts.parse().ok()?)),
            None => (text, None),
        };
        let digest = BASE64_STANDARD.decode(digest).ok().filter(|digest| digest.len() == algorithm.digest_bytes())?;
        Some(Checksum { algorithm, digest, parts })
    }

    /// Returns the checksum of the concatenated checksums of the parts.
    pub(crate) fn composite(algorithm: ChecksumAlgorithm, parts: &[(&Checksum, u64)]) -> Checksum {
        let mut hasher = Hasher::new(algorithm);
        parts.iter().for_each(|(part, _)| hasher.update(&part.digest));
        Checksum { parts: u16::try_from(parts.len()).ok(), ..hasher.finish() }
    }

    /// Returns the CRC of the concatenated parts, from the CRC and the size of each. Returns `None` for other
    /// algorithms.
    pub(crate) fn full_object(algorithm: ChecksumAlgorithm, parts: &[(&Checksum, u64)]) -> Option<Checksum> {
        let crc = algorithm.crc()?;
        let value = |part: &Checksum| part.digest.iter().fold(0, |value, byte| value << 8 | u64::from(*byte));
        let parts = parts.iter().filter(|(_, size)| *size > 0);
        let whole = parts.fold(0, |whole, (part, size)| crc_fast::checksum_combine(crc, whole, value(part), *size));
        Some(Checksum::of_crc(algorithm, whole))
    }

    fn of_crc(algorithm: ChecksumAlgorithm, value: u64) -> Checksum {
        Checksum { algorithm, digest: value.to_be_bytes()[8 - algorithm.digest_bytes()..].to_vec(), parts: None }
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&BASE64_STANDARD.encode(&self.digest))?;
        self.parts.map_or(Ok(()), |parts| write!(formatter, "-{parts}"))
    }
}

enum Hasher {
    Crc(ChecksumAlgorithm, Box<crc_fast::Digest>),
    Sha(ChecksumAlgorithm, Box<Context>),
}

impl Hasher {
    fn new(algorithm: ChecksumAlgorithm) -> Hasher {
        let sha = if algorithm == ChecksumAlgorithm::Sha1 { &SHA1_FOR_LEGACY_USE_ONLY } else { &SHA256 };
        match algorithm.crc() {
            Some(crc) => Hasher::Crc(algorithm, Box::new(crc_fast::Digest::new(crc))),
            None => Hasher::Sha(algorithm, Box::new(Context::new(sha))),
        }
    }

    fn update(&mut self, bytes: &[u8]) {
        match self {
            Hasher::Crc(_, digest) => digest.update(bytes),
            Hasher::Sha(_, context) => context.update(bytes),
        }
    }

    fn finish(self) -> Checksum {
        match self {
            Hasher::Crc(algorithm, digest) => Checksum::of_crc(algorithm, crc_fast::Digest::finalize(&digest)),
            Hasher::Sha(algorithm, context) => {
                Checksum { algorithm, digest: context.finish().as_ref().to_vec(), parts: None }
            }
        }
    }
}

/// Computes the MD5 digest and the requested checksum of an upload.
pub(crate) struct Hashers {
    md5: Md5,
    checksum: Option<Hasher>,
}

impl Hashers {
    pub fn new(algorithm: Option<ChecksumAlgorithm>) -> Hashers {
        Hashers { md5: Md5::new(), checksum: algorithm.map(Hasher::new) }
    }

    pub fn update(&mut self, bytes: &[u8]) {
        self.md5.update(bytes);
        self.checksum.iter_mut().for_each(|hasher| hasher.update(bytes));
    }

    pub fn finish(self) -> ([u8; 16], Option<Checksum>) {
        (self.md5.finalize().into(), self.checksum.map(Hasher::finish))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn checksum(algorithm: ChecksumAlgorithm, bytes: &[u8]) -> Checksum {
        let mut hasher = Hasher::new(algorithm);
        hasher.update(bytes);
        hasher.finish()
    }

    #[test]
    fn checksums_of_the_standard_input_are_the_published_check_values() {
        let starts = ["cbf43926", "e3069283", "ae8b14860a799888", "f7c3bc1d808e0473", "15e2b0d3c33891eb"];
        for (algorithm, start) in ChecksumAlgorithm::ALL.into_iter().zip(starts) {
            let checksum = checksum(algorithm, b"123456789");
            assert!(hex::encode(&checksum.digest).starts_with(start), "{algorithm:?}");
            assert_eq!(Checksum::parse(algorithm, &checksum.to_string()), Some(checksum));
            assert_eq!(Checksum::parse(algorithm, "AAAA"), None);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn full_object_crc_equals_the_crc_of_the_concatenated_parts(
            parts in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..20), 1..4),
        ) {
            for algorithm in ChecksumAlgorithm::ALL.into_iter().take(3) {
                let each = Vec::from_iter(parts.iter().map(|part| checksum(algorithm, part)));
                let sized = Vec::from_iter(each.iter().zip(parts.iter().map(|part| part.len() as u64)));
                prop_assert_eq!(Checksum::full_object(algorithm, &sized), Some(checksum(algorithm, &parts.concat())));
            }
        }
    }
}
