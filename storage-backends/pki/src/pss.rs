//! Verifies RSASSA-PSS with a salt of any length (RFC 8017, 8.1.2 and 9.1.2).
//!
//! `ring` requires a salt as long as the digest, but OpenSSL 3.0 uses the longest that fits. The `rsa` crate has the advisory RUSTSEC-2023-0071.
//! All inputs are public, so nothing here needs constant time.

use std::ops::RangeInclusive;

use ring::digest::{Algorithm, SHA256, SHA384, SHA512, digest};
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::RSAPublicKey;

/// The same limits as in `ring`.
const MODULUS_BITS: RangeInclusive<u64> = 2048..=8192;
const EXPONENT_BITS: RangeInclusive<u64> = 2..=33;
const TRAILER: u8 = 0xbc;

/// `key` is an `RSAPublicKey` in DER.
pub(crate) fn is_valid(key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let Ok((_, key)) = RSAPublicKey::from_der(key) else { return false };
    let [modulus, exponent, signature] = [key.modulus, key.exponent, signature].map(BigUint::from_bytes_be);
    if !MODULUS_BITS.contains(&modulus.bits())
        || !EXPONENT_BITS.contains(&exponent.bits())
        || signature >= modulus
    {
        return false;
    }
    let (number, bits) = (signature.modpow(&exponent, &modulus), modulus.bits() - 1);
    let mut encoded = number.to_bytes_le();
    encoded.resize(bits.div_ceil(8) as usize, 0);
    encoded.reverse();
    number.bits() <= bits
        && [&SHA256, &SHA384, &SHA512].into_iter().any(|hash| encodes(&encoded, bits, hash, message))
}

fn encodes(encoded: &[u8], bits: u64, hash: &'static Algorithm, message: &[u8]) -> bool {
    let [body @ .., TRAILER] = encoded else { return false };
    let (masked, expected) = body.split_at(body.len() - hash.output_len());
    let mask = (0..u32::MAX)
        .flat_map(|counter| digest(hash, &[expected, &counter.to_be_bytes()].concat()).as_ref().to_vec());
    let mut block: Vec<u8> = masked.iter().zip(mask).map(|(byte, mask)| byte ^ mask).collect();
    block[0] &= 0xff >> (bits.next_multiple_of(8) - bits);
    let padding = block.iter().take_while(|byte| **byte == 0).count();
    let [1, salt @ ..] = &block[padding..] else { return false };
    digest(hash, &[&[0; 8], digest(hash, message).as_ref(), salt].concat()).as_ref() == expected
}
