//! The server's side of Cognito's variant of SRP-6a, with constant-time arithmetic. The crate `srp` implements
//! RFC 5054, whose padding and proofs differ. All numbers are big-endian bytes.
//!
//! Source: the formulas in `docs/design/user-pools.md`, which AWS's clients compute.

use crate::secrets::hmac;
use crypto_bigint::{
    BoxedUint, Odd,
    modular::{BoxedMontyForm, BoxedMontyParams},
};
use ring::digest::{SHA256, digest};
use std::sync::LazyLock;

const BITS: u32 = 3_072;
const DIGITS: usize = BITS as usize / 4;
const EXPONENT_BITS: u32 = 256;
const GENERATOR: [u8; 1] = [2];
/// The prime of RFC 3526, section 4, in hex.
pub const PRIME: &str = "\
    FFFFFFFFFFFFFFFFC90FDAA22168C234C4C6628B80DC1CD129024E088A67CC74020BBEA63B139B22514A08798E3404DD\
    EF9519B3CD3A431B302B0A6DF25F14374FE1356D6D51C245E485B576625E7EC6F44C42E9A637ED6B0BFF5CB6F406B7ED\
    EE386BFB5A899FA5AE9F24117C4B1FE649286651ECE45B3DC2007CB8A163BF0598DA48361C55D39A69163FA8FD24CF5F\
    83655D23DCA3AD961C62F356208552BB9ED529077096966D670C354E4ABC9804F1746C08CA18217C32905E462E36CE3B\
    E39E772C180E86039B2783A2EC07A28FB5C55DF06F4C52C9DE2BCBF6955817183995497CEA956AE515D2261898FA0510\
    15728E5A8AAAC42DAD33170D04507A33A85521ABDF1CBA64ECFB850458DBEF0A8AEA71575D060C7DB3970F85A6E1E4C7\
    ABF5AE8CDB0933D71E8C94E04A25619DCEE3D2261AD2EE6BF12FFA06D98A0864D87602733EC86A64521F2B18177B200C\
    BBE117577A615D6C770988C0BAD946E208E24FA074E5AB3143DB5BFCE0FD108E4B82D120A93AD2CAFFFFFFFFFFFFFFFF";

static MODULUS: LazyLock<Vec<u8>> = LazyLock::new(|| hex::decode(PRIME).expect("the prime is in hex"));
static GROUP: LazyLock<BoxedMontyParams> = LazyLock::new(|| {
    let modulus = Odd::new(BoxedUint::from_be_slice_truncated(&MODULUS, BITS));
    BoxedMontyParams::new_vartime(modulus.into_option().expect("the prime is odd"))
});

fn element(number: &[u8]) -> BoxedMontyForm {
    BoxedMontyForm::new(BoxedUint::from_be_slice_truncated(number, BITS), &GROUP)
}

fn power(base: &[u8], exponent: &[u8]) -> BoxedMontyForm {
    element(base).pow(&BoxedUint::from_be_slice_truncated(exponent, EXPONENT_BITS))
}

fn bytes(element: &BoxedMontyForm) -> Vec<u8> {
    element.retrieve().to_be_bytes().into()
}

/// Returns the shortest form of a number that is not negative in two's complement.
fn pad(number: &[u8]) -> Vec<u8> {
    let digits = &number[number.iter().take_while(|byte| **byte == 0).count()..];
    let sign: &[u8] = if digits.first().is_none_or(|first| *first >= 0x80) { &[0] } else { &[] };
    [sign, digits].concat()
}

fn hash(parts: &[&[u8]]) -> Vec<u8> {
    digest(&SHA256, &parts.concat()).as_ref().to_vec()
}

/// Returns the bytes that identify a user in SRP's hashes.
pub(crate) fn identity(pool_id: &str, username: &str) -> Vec<u8> {
    [pool_id.rsplit('_').next().unwrap_or_default(), username].concat().into_bytes()
}

/// Parses the client's `A`. Returns `None` unless 0 < A < N, because a multiple of N signs in without a password.
pub(crate) fn parse_public(text: &str) -> Option<Vec<u8>> {
    let digits = Some(text.trim_start_matches('0')).filter(|digits| (1..=DIGITS).contains(&digits.len()))?;
    hex::decode(format!("{digits:0>DIGITS$}")).ok().filter(|number| *number < *MODULUS)
}

/// Returns the verifier `v` of a password.
pub(crate) fn verifier(identity: &[u8], password: &str, salt: &[u8]) -> Vec<u8> {
    bytes(&power(&GENERATOR, &hash(&[&pad(salt), &hash(&[identity, b":", password.as_bytes()])])))
}

/// Returns the server's `B` for its random `b`.
pub(crate) fn server_public(verifier: &[u8], private: &[u8; 32]) -> Vec<u8> {
    let multiplier = element(&hash(&[&pad(&MODULUS), &GENERATOR]));
    bytes(&multiplier.mul(&element(verifier)).add(&power(&GENERATOR, private)))
}

/// Returns the key with which a client that knows the password signs its response.
pub(crate) fn session_key(verifier: &[u8], private: &[u8; 32], client: &[u8], server: &[u8]) -> Vec<u8> {
    let scrambler = hash(&[&pad(client), &pad(server)]);
    let secret = power(&bytes(&element(client).mul(&power(verifier, &scrambler))), private);
    // HKDF (RFC 5869) with one block of output.
    let extracted = hmac(&pad(&scrambler), &[&pad(&bytes(&secret))]);
    hmac(&extracted, &[b"Caldera Derived Key\x01"])[..16].to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pad_removes_leading_zeros_and_keeps_the_number_positive() {
        let cases: [(&[u8], &[u8]); 5] = [
            (&[0, 0], &[0]),
            (&[0, 0x7f], &[0x7f]),
            (&[0x80], &[0, 0x80]),
            (&[0, 0, 0xff, 0], &[0, 0xff, 0]),
            (&[], &[0]),
        ];
        cases.into_iter().for_each(|(number, padded)| assert_eq!(pad(number), padded));
    }

    #[test]
    fn parse_public_refuses_multiples_of_the_prime_and_accepts_any_number_of_digits() {
        for refused in ["", "0", "000", PRIME, &format!("00{PRIME}"), &format!("{PRIME}0"), "-1", "é"] {
            assert_eq!(parse_public(refused), None, "{refused}");
        }
        assert_eq!(parse_public("00abc").map(|number| pad(&number)), Some(vec![0x0a, 0xbc]));
    }
}
