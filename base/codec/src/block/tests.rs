use super::*;
use farshore_mutate::{hex, unhex};
use farshore_types::SliceId;
use rand::{RngCore, SeedableRng};

const METHODS: [Compression; 3] = [Compression::None, Compression::Lz4, Compression::Zstd];

fn encrypted(secret: u8) -> Codec {
    Codec::Encrypted(VolumeKey::sample(secret))
}

fn key_of(data: &[u8]) -> BlockKey {
    BlockKey { slice: SliceId(7), index: 1, size: data.len() as u32 }
}

fn noise(length: usize) -> Vec<u8> {
    let mut data = vec![0; length];
    rand::rngs::StdRng::seed_from_u64(1).fill_bytes(&mut data);
    data
}

fn text(length: usize) -> Vec<u8> {
    (0..).flat_map(|line: u32| format!("line {line} of a log\n").into_bytes()).take(length).collect()
}

fn encode(codec: &Codec, data: &[u8], compression: Compression) -> Bytes {
    codec.encode(key_of(data), &Bytes::copy_from_slice(data), Encoding { compression, salt: [5; 16] }).unwrap()
}

/// Decodes as if metadata had the checksum of these bytes.
fn decode(codec: &Codec, block: BlockKey, stored: &[u8]) -> Result<Bytes, CodecError> {
    codec.decode(block, crc32c::crc32c(stored), &Bytes::copy_from_slice(stored))
}

fn frames_of(codec: &Codec, block: BlockKey, stored: &[u8]) -> Frames {
    let (length, is_encrypted) = (stored.len() as u32, codec.is_encrypted());
    let trailer = Frames::trailer(&block, length, is_encrypted).unwrap();
    Frames::parse(block, (length, crc32c::crc32c(stored)), is_encrypted, &stored[trailer.start as usize..]).unwrap()
}

#[test]
fn every_block_comes_back_and_one_that_does_not_shrink_is_stored_as_it_is() {
    for length in [1, 100, 32_767, 32_768, 32_769, 400_000] {
        let mixed = [noise(length / 2), text(length - length / 2)].concat();
        for (data, compression) in [noise(length), text(length), mixed].iter().flat_map(|data| METHODS.map(|it| (data, it))) {
            for codec in [Codec::Plain, encrypted(1)] {
                assert_eq!(decode(&codec, key_of(data), &encode(&codec, data, compression)).unwrap(), data, "{length} bytes");
            }
        }
    }
    for compression in [Compression::Lz4, Compression::Zstd] {
        assert_eq!(encode(&Codec::Plain, &noise(100_000), compression), noise(100_000));
        assert!(encode(&Codec::Plain, &text(100_000), compression).len() < 30_000);
        let late = [noise(1 << 20), text(1 << 20)].concat();
        assert!(encode(&Codec::Plain, &late, compression).len() < 3 << 19, "compression resumes behind noise");
    }
}

#[test]
fn an_encrypted_object_never_has_the_length_of_its_block() {
    let lengths = (0..200).map(|zeros| {
        let data = [noise(200 - zeros), vec![0; zeros]].concat();
        let stored = encode(&encrypted(1), &data, Compression::Lz4);
        assert_eq!(decode(&encrypted(1), key_of(&data), &stored).unwrap(), data);
        stored.len()
    });
    let lengths: Vec<usize> = lengths.collect();
    assert!(lengths.contains(&199) && lengths.contains(&201) && !lengths.contains(&200), "{lengths:?}");
}

#[test]
fn law_16_a_part_is_verified_and_decoded_alone() {
    let (data, codec) = (text(200_000), encrypted(1));
    let stored = encode(&codec, &data, Compression::Zstd);
    let frames = frames_of(&codec, key_of(&data), &stored);
    for range in [0..1, 32_767..32_769, 40_000..44_096, 199_999..200_000] {
        let touched = Frames::touched(&range);
        let place = frames.place(&touched);
        let mut part = stored[place.start as usize..place.end as usize].to_vec();
        assert!(frames.verify(&touched, &part));
        assert_eq!(codec.decode_range(&frames, &range, &part).unwrap(), data[range.start as usize..range.end as usize]);
        part[3] ^= 1;
        assert!(!frames.verify(&touched, &part));
        assert_eq!(codec.decode_range(&frames, &range, &part), Err(CodecError::Changed));
    }
}

#[test]
fn a_block_opens_only_with_its_key_under_its_name_and_with_its_frames_in_order() {
    let (data, codec) = (noise(2 * FRAME_BYTES as usize), encrypted(1));
    let (block, stored) = (key_of(&data), encode(&codec, &data, Compression::None));
    assert!(!stored.windows(16).any(|window| window == &data[..16]));
    assert_eq!(decode(&encrypted(2), block, &stored), Err(CodecError::Changed));
    assert_eq!(decode(&Codec::Locked, block, &stored), Err(CodecError::NoKey));
    assert_eq!(Codec::Locked.encode(block, &data.clone().into(), Encoding::new(Compression::None)), Err(CodecError::NoKey));
    assert_eq!(decode(&codec, block, &data), Err(CodecError::Changed), "plain bytes in its place");
    for other in [BlockKey { slice: SliceId(8), ..block }, BlockKey { index: 0, ..block }] {
        assert_eq!(decode(&codec, other, &stored), Err(CodecError::Changed), "{other}");
    }
    let frames = frames_of(&codec, block, &stored);
    let (first, rest) = stored.split_at(frames.place(&(0..1)).len());
    let swapped = [&rest[..first.len()], first].concat();
    assert_eq!(codec.decode_range(&frames, &(0..block.size), &swapped), Err(CodecError::Changed));
}

#[test]
fn each_upload_has_its_own_bytes_and_each_of_its_attempts_the_same() {
    let (data, codec, how) = (Bytes::from(text(1000)), encrypted(1), Encoding::new(Compression::Zstd));
    let stored = |how| codec.encode(key_of(&data), &data, how).unwrap();
    assert_eq!(stored(how), stored(how));
    assert_ne!(stored(how)[..16], stored(Encoding::new(Compression::Zstd))[..16]);
}

#[test]
fn law_26_stored_blocks_have_golden_bytes() {
    let data = [b'a'; 100];
    let samples = [
        (Codec::Plain, Compression::Lz4, "1f6101004a606161616161610c000000706164610146534601"),
        (Codec::Plain, Compression::Zstd, "28b52ffd206445000010616101003f012c110000003533b57c0246534601"),
        (
            encrypted(1),
            Compression::Lz4,
            "4577c531706370b3dab920a45a887a05acade88f87279852ec537fd91c0000008c8e05b7050505050505050505050505050505050146534601",
        ),
    ];
    let found = samples.each_ref().map(|(codec, compression, _)| hex(&encode(codec, &data, *compression)));
    assert_eq!(found, samples.each_ref().map(|(.., golden)| *golden));
    for (codec, _, golden) in samples {
        let is_same = |bytes: &mut [u8]| {
            let decoded = decode(&codec, key_of(&data), bytes);
            decoded.inspect(|found| assert!(!codec.is_encrypted() || *found == data[..])).is_ok()
        };
        farshore_mutate::each(&unhex(golden), is_same);
    }
}

#[test]
fn law_31_pieces_are_cut_without_a_key_and_have_nothing_of_the_other_frames() {
    let data = noise(3 * FRAME_BYTES as usize + 5);
    let (block, pieces) = (key_of(&data), [0..FRAME_BYTES, 3 * FRAME_BYTES..3 * FRAME_BYTES + 5]);
    for (reader, cutter) in [(Codec::Plain, Codec::Plain), (encrypted(1), Codec::Locked)] {
        let stored = encode(&reader, &data, Compression::Lz4);
        let object = (stored.len() as u32, crc32c::crc32c(&stored));
        let cut = cutter.cut(block, object.1, &stored, &pieces).unwrap();
        assert!(cut.len() < FRAME_BYTES as usize + 200);
        let wanted = [&data[..FRAME_BYTES as usize], &data[3 * FRAME_BYTES as usize..]].concat();
        assert_eq!(reader.decode_pieces(block, object, cut.clone(), &pieces).unwrap(), wanted);
        for other in [FRAME_BYTES..2 * FRAME_BYTES, 0..9 * FRAME_BYTES].into_iter().filter(|_| reader.is_encrypted()) {
            assert_eq!(reader.decode_pieces(block, object, cut.clone(), &[other]), Err(CodecError::Changed));
        }
    }
}
