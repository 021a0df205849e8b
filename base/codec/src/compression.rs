//! Compresses single frames: as a block of LZ4, or as a frame of Zstandard.

use farshore_types::Compression;
use std::cell::RefCell;

/// The fastest of Zstandard's ordinary levels. Higher ones gain little in a frame of 32 KiB.
const ZSTD_LEVEL: i32 = 1;

thread_local! {
    // A context takes longer to make than a frame takes to decode.
    static COMPRESSOR: RefCell<zstd::bulk::Compressor<'static>> = RefCell::default();
    static DECOMPRESSOR: RefCell<zstd::bulk::Decompressor<'static>> = RefCell::default();
}

/// Compresses `data` into `scratch`. `None` unless that makes it shorter.
pub(crate) fn shrink<'a>(method: Compression, data: &[u8], scratch: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    scratch.resize(scratch.len().max(lz4_flex::block::get_maximum_output_size(data.len())), 0);
    let length = match method {
        Compression::None => None,
        Compression::Lz4 => lz4_flex::block::compress_into(data, scratch).ok(),
        Compression::Zstd => COMPRESSOR.with_borrow_mut(|context| {
            context.set_compression_level(ZSTD_LEVEL).ok()?;
            context.compress_to_buffer(data, &mut scratch[..]).ok()
        }),
    };
    length.filter(|length| *length < data.len()).map(|length| &scratch[..length])
}

/// Fills `out` from what [`shrink`] has made. Returns `false` unless that has exactly so many bytes.
pub(crate) fn expand(method: Compression, data: &[u8], out: &mut [u8]) -> bool {
    let length = match method {
        Compression::None => None,
        Compression::Lz4 => lz4_flex::block::decompress_into(data, out).ok(),
        Compression::Zstd => DECOMPRESSOR.with_borrow_mut(|context| context.decompress_to_buffer(data, out).ok()),
    };
    length == Some(out.len())
}
