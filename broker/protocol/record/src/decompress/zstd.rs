//! Decompression of consecutive zstd frames (RFC 8878).

use zstd::zstd_safe::{self, DCtx, DParameter, InBuffer, OutBuffer, ResetDirective};

use super::{Decoder, DecompressError, Output, PART_BYTES};

/// log2 of the largest window: what level 22 writes, and what consumers read.
const MAX_WINDOW_LOG: u32 = 27;

pub(super) type Context = DCtx<'static>;

pub(super) struct Zstd<'a> {
    packed: InBuffer<'a>,
    context: &'a mut Context,
    /// Whether a frame has begun that is not complete.
    within_frame: bool,
}

impl<'a> Zstd<'a> {
    pub(super) fn new(section: &'a [u8], kept: &'a mut Option<Context>) -> Result<Self, DecompressError> {
        if kept.is_none() {
            let mut context = DCtx::try_create()
                .ok_or_else(|| DecompressError::corrupt("could not allocate a decompression context"))?;
            context.set_parameter(DParameter::WindowLogMax(MAX_WINDOW_LOG)).map_err(corrupt)?;
            *kept = Some(context);
        }
        let context = kept.as_mut().expect("it was just made");
        context.reset(ResetDirective::SessionOnly).map_err(corrupt)?;
        Ok(Self { packed: InBuffer::around(section), context, within_frame: false })
    }
}

impl Decoder for Zstd<'_> {
    fn decode(&mut self, output: &mut Output) -> Result<bool, DecompressError> {
        loop {
            let all_read = self.packed.pos() == self.packed.src.len();
            if all_read && !self.within_frame {
                return Ok(false);
            }
            let mut room = OutBuffer::around(output.spare_space(PART_BYTES));
            let wanted = self.context.decompress_stream(&mut room, &mut self.packed).map_err(corrupt)?;
            let written = room.pos();
            self.within_frame = wanted > 0;
            if written > 0 {
                output.filled(written)?;
                return Ok(true);
            }
            if all_read && self.within_frame {
                return Err(DecompressError::corrupt("a frame is truncated"));
            }
        }
    }
}

fn corrupt(code: zstd_safe::ErrorCode) -> DecompressError {
    DecompressError::corrupt(zstd_safe::get_error_name(code))
}
