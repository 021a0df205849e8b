//! Corrects a single flipped bit in a segment's header or in a batch, so that a node without peers keeps its log (law 24).
//!
//! The difference between the stored and the computed CRC-32C tells which bit has flipped, in anything shorter than 256 MiB. Greater damage
//! can look like another bit. So a batch is corrected only if the checksums of its records then agree too.

use crate::batch::Records;
use crate::error::LogError;
use crate::format::{BATCH_HEADER, BatchHeader, HEADER_MARK, SECTOR, SEGMENT_MARK, TRAILER, TRAILER_MARK, u32_at};
use crate::reader::ReadBuffer;
use crate::segment::SegmentFile;
use std::io;

/// The polynomial of CRC-32C, with its lowest power in the highest bit.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Corrects the header or the batch at `offset` durably, if it has exactly one wrong bit. Returns whether it did.
pub(crate) fn correct(segment: &SegmentFile, offset: u64) -> Result<bool, LogError> {
    let rewrite = || {
        let Some((at, sector)) = corrected(segment, offset)? else { return Ok(false) };
        // A disk writes one sector whole or not at all.
        segment.file.write_at(offset + at as u64, &sector)?;
        segment.file.sync_data().and(Ok(true))
    };
    rewrite().map_err(|error| LogError::io("correct", &segment.path, &error))
}

/// The right bytes of the sector with the flipped bit, and its distance from `offset`.
fn corrected(segment: &SegmentFile, offset: u64) -> io::Result<Option<(usize, Vec<u8>)>> {
    let mut window = ReadBuffer::new(segment.file.as_ref(), segment.length);
    let mut first = window.at(offset, SECTOR)?.to_vec();
    if first.len() < SECTOR {
        return Ok(None);
    }
    if offset == 0 {
        return Ok(flip_back(&mut first, SEGMENT_MARK).map(|_| (0, first)));
    }
    if BatchHeader::decode(&first).is_none() {
        return Ok(flip_back(&mut first[..BATCH_HEADER], HEADER_MARK).map(|_| (0, first)));
    }
    let Some((header, bytes)) = window.batch(offset)? else { return Ok(None) };
    let mut batch = bytes.to_vec();
    let byte = flip_back(&mut batch, TRAILER_MARK).filter(|_| Records::of(&header, &batch).all(|record| record.is_some()));
    Ok(byte.map(|byte| byte / SECTOR * SECTOR).map(|at| (at, batch[at..at + SECTOR].to_vec())))
}

/// Corrects bytes that end in their checksum and in `mark`, if one bit is wrong. Returns the position of its byte.
fn flip_back(bytes: &mut [u8], mark: &[u8; 4]) -> Option<usize> {
    let covered = bytes.len() - TRAILER;
    let in_checksum = u32_at(bytes, covered) ^ crc32c::crc32c(&bytes[..covered]);
    let in_mark = u32_at(bytes, covered + 4) ^ u32::from_le_bytes(*mark);
    let in_trailer = u64::from(in_checksum) | u64::from(in_mark) << 32;
    let bit = if in_trailer.is_power_of_two() {
        8 * covered + in_trailer.trailing_zeros() as usize
    } else if in_mark == 0 && in_checksum != 0 {
        // These are the differences that the last bit would cause, then the one before it, and so on.
        let differences = std::iter::successors(Some(POLYNOMIAL), |it| Some((it >> 1) ^ ((it & 1) * POLYNOMIAL)));
        (0..8 * covered).rev().zip(differences).find(|(_, difference)| *difference == in_checksum)?.0
    } else {
        return None;
    };
    bytes[bit / 8] ^= 1 << (bit % 8);
    Some(bit / 8)
}
