//! Whole frames: header, guard, decoder.

use std::sync::LazyLock;

use aquifer_admin_apis::ADMIN_APIS;
use aquifer_group_apis::{GROUP_APIS, SHARE_APIS};
use aquifer_guard::{DECODED_ELEMENT_BYTES, Passed, check, convert, parse_header, parse_prefix, produce};
use aquifer_server::{ApiSpec, CORE_APIS};
use bytes::{BufMut, Bytes, BytesMut};
use rand::Rng;
use rand::rngs::SmallRng;

use crate::decoders::{Decoded, decoder, is_decoded};
use crate::mutate::mutate;
use crate::tally::{Tally, peak_bytes};
use crate::writer::Writer;

/// What a decoder may allocate beside the bound of the guard: a shared handle to the frame.
const HANDLE_BYTES: usize = 64;
/// The allowance for a decoder's error, which captures a backtrace if `RUST_BACKTRACE` is set.
const ERROR_BYTES: usize = 16 * 1024;
/// Most bytes of an input without structure.
const RAW_BYTES: usize = 300;

/// Every API that a node serves, ordered by key.
pub static APIS: LazyLock<Vec<&'static ApiSpec>> = LazyLock::new(|| {
    let (core, groups) = (CORE_APIS.iter().map(|api| &api.spec), GROUP_APIS.iter().map(|api| &api.spec));
    let (admin, shares) = (ADMIN_APIS.iter().map(|api| &api.spec), SHARE_APIS.iter().map(|api| &api.spec));
    let mut apis: Vec<_> = core.chain(admin).chain(groups).chain(shares).collect();
    apis.sort_by_key(|api| api.key);
    apis
});

/// A valid or invalid request frame.
pub fn frame(random: &mut SmallRng) -> Vec<u8> {
    let request = APIS[random.random_range(0..APIS.len())];
    let version = random.random_range(request.served());
    let mut frame = valid(request, version, random);
    match random.random_range(0..8) {
        0 => {}
        1 => {
            let kept = if random.random() { header_bytes(request, version, &frame) } else { 0 };
            frame.truncate(kept);
            let more = random.random_range(0..RAW_BYTES);
            frame.extend((0..more).map(|_| random.random::<u8>()));
        }
        _ => mutate(&mut frame, random),
    }
    frame
}

fn header_bytes(request: &ApiSpec, version: i16, frame: &[u8]) -> usize {
    parse_header(frame, version >= request.shape.flexible_from).expect("it was written so").body
}

/// A valid frame, generated from the layout or encoded by the decoder's crate.
pub fn valid(request: &ApiSpec, version: i16, random: &mut SmallRng) -> Vec<u8> {
    let mut frame = Vec::new();
    frame.put_i16(request.key);
    frame.put_i16(version);
    frame.put_i32(random.random());
    let client: &[u8] = [b"".as_slice(), b"c", b"a client of some name"][random.random_range(0..3)];
    frame.put_i16(client.len() as i16);
    frame.put_slice(client);
    if version >= request.shape.flexible_from {
        frame.put_u8(0);
    }
    let body = Writer::request(request.shape, version, random);
    let mut encoded = BytesMut::new();
    if random.random() && request.converted_version(version).is_none() {
        decoder(request.key)(Bytes::from(body.clone()), version, Some(&mut encoded));
    }
    frame.extend(if encoded.is_empty() { &body[..] } else { &encoded[..] });
    frame
}

/// Processes a frame as the server does, up to its handler.
///
/// # Panics
/// If anything on the way panics, allocates over its bound, or disagrees with the guard: a finding.
pub fn take(frame: &[u8], tally: &mut Tally) {
    let Some((request, version, body)) = header(frame) else {
        tally.refused += 1;
        return;
    };
    let (checked, guard_bytes) = peak_bytes(|| check(request.shape, version, body));
    assert_eq!(guard_bytes, 0, "the guard allocates nothing");
    let Ok(passed) = checked else {
        tally.refused += 1;
        return;
    };
    tally.passed += 1;
    assert!(passed.elements <= body.len(), "an element takes a byte at least");
    if let Some(converted) = request.converted_version(version) {
        return take_converted(request, (version, converted), body, passed, tally);
    }
    let shared = Bytes::copy_from_slice(body);
    let (decoded, peak) = peak_bytes(|| decoder(request.key)(shared, version, None));
    hold(&decoded, passed, peak, frame.len(), tally);
    if request.shape.api == "Produce" {
        let body = BytesMut::from(body);
        // This decoder copies strings.
        let bound = passed.decoded_bytes() + body.len() + HANDLE_BYTES;
        let (parsed, peak) = peak_bytes(|| produce::parse(body, version, request.shape.flexible_from));
        assert!(peak <= bound, "Produce took {peak} bytes, {bound} are allowed");
        assert_eq!(
            parsed.is_ok(),
            decoded != Decoded::Refused,
            "two parsers of Produce disagree: {parsed:?}"
        );
    }
}

/// A body in a legacy version that passed the guard converts to a body that passes it too, with the same number of elements.
fn take_converted(request: &ApiSpec, (from, to): (i16, i16), body: &[u8], passed: Passed, tally: &mut Tally) {
    let converted = convert(request.shape, from, to, body).expect("a checked body converts").freeze();
    assert!(converted.len() <= 2 * body.len(), "{} bytes became {}", body.len(), converted.len());
    let passed = Passed { trailing: 0, ..passed };
    assert_eq!(check(request.shape, to, &converted), Ok(passed));
    let bytes = converted.len();
    let (decoded, peak) = peak_bytes(|| decoder(request.key)(converted, to, None));
    hold(&decoded, passed, peak, bytes, tally);
}

/// The request that a header names, if it is served.
fn header(frame: &[u8]) -> Option<(&'static ApiSpec, i16, &[u8])> {
    let (key, version, _) = parse_prefix(frame).ok()?;
    let request = *APIS.iter().find(|request| request.key == key)?;
    if !request.served().contains(&version)
        || !is_decoded(key, request.converted_version(version).unwrap_or(version))
    {
        return None;
    }
    let header = parse_header(frame, version >= request.shape.flexible_from).ok()?;
    Some((request, version, &frame[header.body..]))
}

fn hold(decoded: &Decoded, passed: Passed, peak: usize, frame_bytes: usize, tally: &mut Tally) {
    let constant = if *decoded == Decoded::Refused { ERROR_BYTES } else { HANDLE_BYTES };
    let bound = passed.decoded_bytes() + constant;
    assert!(peak <= bound, "decoding took {peak} bytes, the guard allowed for {bound}");
    assert!(peak <= frame_bytes * DECODED_ELEMENT_BYTES + constant, "the multiple that is stated");
    if let Decoded::Request { left } = *decoded {
        tally.decoded += 1;
        assert_eq!(left, passed.trailing, "the guard and the decoder disagree where the request ends");
        tally.frame_multiple = tally.frame_multiple.max(peak as f64 / frame_bytes as f64);
        tally.bound_share = tally.bound_share.max(peak as f64 / bound as f64);
    }
}
