//! The operations of multipart uploads. Completing one shares the blocks of its parts, and copies no data.

use crate::buckets::Buckets;
use crate::checksum::{Algorithm, Checksum, Hasher, checksum_fields};
use crate::conditions::Conditions;
use crate::content::{CONTENT_BYTES_MAX, Claims, checksum_of, receive};
use crate::description::{Description, Digests};
use crate::error::OrS3;
use crate::joining::Joining;
use crate::listing::{Asked, page_size};
use crate::parts::Parts;
use crate::place::Bucket;
use crate::uploads::{Multipart, UploadRecord, no_such_upload, part_name};
use farshore_client::FsError;
use farshore_server::names::{FILE_MODE, system_time};
use farshore_server::{Draft, Expected};
use farshore_types::Attr;
use futures::future::try_join_all;
use s3s::crypto::{Checksum as _, Md5};
use s3s::dto::*;
use s3s::{S3Request, S3Result, s3_error};
use std::collections::BTreeMap;

/// Amazon's limits: the number of parts, and the least size of all but the last.
pub(crate) const PARTS_MAX: i32 = 10_000;
const PART_BYTES_MIN: u64 = 5 << 20;

fn unless_ended<T>(done: Result<T, FsError>) -> S3Result<T> {
    if done.as_ref().is_err_and(FsError::is_missing) { Err(no_such_upload()) } else { done.or_s3() }
}

pub(crate) async fn create(
    bucket: &Bucket,
    request: S3Request<CreateMultipartUploadInput>,
) -> S3Result<CreateMultipartUploadOutput> {
    let input = request.input;
    let key = bucket.writable(&input.key)?;
    if key.is_directory {
        return Err(s3_error!(InvalidRequest, "a key that ends in a slash is a directory, which takes no content"));
    }
    let algorithm = Algorithm::named(input.checksum_algorithm.as_ref())?;
    let is_of_whole = match (input.checksum_type.as_ref().map(|it| it.as_str().to_uppercase()).as_deref(), algorithm) {
        (None, _) => algorithm == Some(Algorithm::Crc64Nvme),
        (Some(ChecksumType::FULL_OBJECT), Some(Algorithm::Crc32 | Algorithm::Crc32c | Algorithm::Crc64Nvme)) => true,
        (Some(ChecksumType::COMPOSITE), Some(algorithm)) if algorithm != Algorithm::Crc64Nvme => false,
        _ => return Err(s3_error!(InvalidRequest, "this type of checksum does not go with this algorithm")),
    };
    let description = Description::of_upload(&request.uri, &request.headers, input.metadata, input.tagging.as_deref())?;
    bucket.check_write(&key).await.or_s3()?;
    let (top, is_private) = (bucket.top, bucket.is_private);
    let record = UploadRecord { top, key: input.key.clone(), description, algorithm, is_of_whole, is_private };
    Ok(CreateMultipartUploadOutput {
        upload_id: Some(Multipart::create(bucket, bucket.zone_of(&key).await?, &record).await.or_s3()?),
        bucket: Some(input.bucket),
        key: Some(input.key),
        checksum_algorithm: algorithm.map(|it| ChecksumAlgorithm::from_static(it.name())),
        checksum_type: algorithm
            .map(|_| ChecksumType::from_static(if is_of_whole { ChecksumType::FULL_OBJECT } else { ChecksumType::COMPOSITE })),
        ..Default::default()
    })
}

async fn begin_part(bucket: &Bucket, key: &str, id: &str, number: i32, sources: &[&Attr]) -> S3Result<(Multipart, Draft)> {
    if !(1..=PARTS_MAX).contains(&number) {
        return Err(s3_error!(InvalidArgument, "a part's number is from 1 to {PARTS_MAX}"));
    }
    let upload = Multipart::find(bucket, key, id).await?;
    let draft = unless_ended(upload.begin_part(bucket, sources).await)?;
    Ok((upload, draft))
}

pub(crate) async fn publish_part(upload: &Multipart, mut draft: Draft, number: i32, digests: &Digests) -> S3Result<Attr> {
    let attr = draft.commit().await.or_s3()?;
    draft.set_xattrs(&[digests.xattr(&attr)]).await.or_s3()?;
    let published = draft.publish(upload.attr.ino, part_name(number).as_bytes(), &Expected::Anything).await;
    draft.close().await;
    unless_ended(published).map(|()| attr)
}

pub(crate) async fn put_part(bucket: &Bucket, mut request: S3Request<UploadPartInput>) -> S3Result<UploadPartOutput> {
    let checksum = Checksum::take(checksum_fields!(request.input))?;
    let mut claims = Claims::of(&request, request.input.content_length, checksum)?;
    let input = request.input;
    let (upload, draft) = begin_part(bucket, &input.key, &input.upload_id, input.part_number, &[]).await?;
    if claims.algorithm.zip(upload.record.algorithm).is_some_and(|(own, of_upload)| own != of_upload) {
        return Err(s3_error!(InvalidRequest, "the upload was begun with another checksum algorithm"));
    }
    claims.algorithm = claims.algorithm.or(upload.record.algorithm);
    let digests = receive(Some(&draft), input.body, claims).await?;
    publish_part(&upload, draft, input.part_number, &digests).await?;
    let mut output = UploadPartOutput { e_tag: digests.e_tag(), ..Default::default() };
    Checksum::put(digests.checksum.as_ref(), checksum_fields!(output));
    Ok(output)
}

pub(crate) async fn copy_part(buckets: &Buckets, request: S3Request<UploadPartCopyInput>) -> S3Result<UploadPartCopyOutput> {
    let (bucket, input) = (buckets.open(&request.input.bucket).await?, request.input);
    let (attr, xattrs, reader) = crate::copy::source(buckets, &input.copy_source, &request.headers).await?;
    let (upload, draft) = begin_part(&bucket, &input.key, &input.upload_id, input.part_number, &[&attr]).await?;
    let range = match input.copy_source_range.as_deref().map(Range::parse) {
        None => 0..attr.size,
        Some(Ok(Range::Int { first, last: Some(last) })) if last < attr.size => first..last + 1,
        Some(_) => {
            return Err(s3_error!(
                InvalidArgument,
                "the range must be bytes=FIRST-LAST, within the source's {} bytes",
                attr.size
            ));
        }
    };
    if range.end - range.start > CONTENT_BYTES_MAX {
        return Err(s3_error!(EntityTooLarge, "a part has at most 5 GiB"));
    }
    if let Some(reader) = &reader {
        draft.copy(0, reader, range.clone()).await.or_s3()?;
        crate::copy::confirm_source(buckets, &input.copy_source, &request.headers).await?;
    }
    // The MD5 of a range is not known without reading it.
    let (of_source, is_all) = (Digests::of(&attr, &xattrs).etag, range == (0..attr.size));
    let of_range = hex::encode(Md5::checksum(format!("{of_source} {range:?}").as_bytes()));
    let mut digests =
        Digests { etag: if is_all && !of_source.contains('-') { of_source } else { of_range }, checksum: None, parts: None };
    if let Some(algorithm) = upload.record.algorithm.filter(|_| !upload.record.is_of_whole) {
        digests.checksum = Some(checksum_of(&bucket.volume, &draft, algorithm).await?);
    }
    let part = publish_part(&upload, draft, input.part_number, &digests).await?;
    let mut result =
        CopyPartResult { e_tag: digests.e_tag(), last_modified: Some(system_time(part.mtime).into()), ..Default::default() };
    Checksum::put(digests.checksum.as_ref(), checksum_fields!(result));
    Ok(UploadPartCopyOutput { copy_part_result: Some(result), ..Default::default() })
}

/// The ETag of the object that these parts make: the MD5 of theirs, and their number.
fn etag_of(parts: &[CompletedPart]) -> Option<String> {
    let etags: Option<Vec<Vec<u8>>> = parts.iter().map(|part| hex::decode(part.e_tag.as_ref()?.value()).ok()).collect();
    Some(format!("{}-{}", hex::encode(Md5::checksum(&etags?.concat())), parts.len()))
}

/// The stored parts that a client has listed.
async fn chosen(bucket: &Bucket, upload: &Multipart, listed: Vec<CompletedPart>) -> S3Result<Vec<(Attr, Digests)>> {
    if !listed.is_sorted_by(|one, next| one.part_number < next.part_number) {
        return Err(s3_error!(InvalidPartOrder, "the parts must be listed in the order of their numbers"));
    }
    let stored: BTreeMap<i32, Attr> = upload.parts(&bucket.volume).await.or_s3()?.into_iter().collect();
    let check = async |mut part: CompletedPart| {
        let number = part.part_number.unwrap_or_default();
        let invalid = || s3_error!(InvalidPart, "part {number} was not uploaded, or has another ETag or checksum");
        let attr = stored.get(&number).ok_or_else(invalid)?;
        let (digests, claimed) = (Digests::read(&bucket.volume, attr).await?, Checksum::take(checksum_fields!(part))?);
        let is_same =
            part.e_tag.is_some_and(|etag| etag.value() == digests.etag) && (claimed.is_none() || claimed == digests.checksum);
        if is_same { Ok((attr.clone(), digests)) } else { Err(invalid()) }
    };
    let parts = try_join_all(listed.into_iter().map(check).collect::<Vec<_>>()).await?;
    match parts.iter().rev().skip(1).all(|(attr, _)| attr.size >= PART_BYTES_MIN) {
        true => Ok(parts),
        false => Err(s3_error!(EntityTooSmall, "each part but the last has at least 5 MiB")),
    }
}

/// The checksum of the parts' checksums.
fn composite(algorithm: Algorithm, parts: &[(Attr, Digests)]) -> Checksum {
    let mut hasher = Hasher::new(algorithm);
    parts.iter().filter_map(|(_, digests)| digests.checksum.as_ref()?.digest()).for_each(|digest| hasher.update(&digest));
    Checksum { algorithm, value: format!("{}-{}", hasher.finish().value, parts.len()) }
}

/// Makes the parts the object of the upload's key.
async fn assemble(
    joining: &mut Joining<'_>,
    etag: String,
    claimed: Option<Checksum>,
    conditions: &Conditions,
) -> S3Result<Digests> {
    joining.join().await?;
    let (record, parts) = (&joining.upload.record, joining.parts);
    let checksum = match record.algorithm {
        Some(algorithm) if !record.is_of_whole => Some(composite(algorithm, parts)),
        algorithm => match algorithm.or(claimed.as_ref().map(|it| it.algorithm)) {
            Some(algorithm) => Some(checksum_of(&joining.bucket.volume, &joining.object.draft, algorithm).await?),
            None => None,
        },
    };
    checksum.iter().zip(&claimed).try_for_each(|(found, claimed)| found.verify(claimed))?;
    let digests = Digests { etag, checksum, parts: Parts::of(parts) };
    joining.publish(&digests, conditions).await.map(|()| digests)
}

pub(crate) async fn complete(
    bucket: &Bucket,
    request: S3Request<CompleteMultipartUploadInput>,
) -> S3Result<CompleteMultipartUploadOutput> {
    let (mut input, conditions) = (request.input, Conditions::of(&request.headers, ""));
    let listed = input.multipart_upload.take().and_then(|it| it.parts).filter(|parts| !parts.is_empty());
    let (listed, claimed) =
        (listed.ok_or_else(|| s3_error!(MalformedXML, "an upload needs a part"))?, Checksum::take(checksum_fields!(input))?);
    let etag = etag_of(&listed).unwrap_or_default();
    let digests = match Multipart::find(bucket, &input.key, &input.upload_id).await {
        // A client that has lost the answer asks again.
        Err(error) => {
            let present = bucket.find(&input.key).await.map(|(attr, xattrs)| Digests::of(&attr, &xattrs));
            present.ok().filter(|present| present.etag == etag).ok_or(error)?
        }
        Ok(upload) => {
            let numbers: Vec<i32> = listed.iter().map(|part| part.part_number.unwrap_or_default()).collect();
            let (key, parts) = (bucket.writable(&input.key)?, chosen(bucket, &upload, listed).await?);
            if input.mpu_object_size.is_some_and(|size| u64::try_from(size) != Ok(parts.iter().map(|(attr, _)| attr.size).sum()))
            {
                return Err(s3_error!(InvalidRequest, "the parts have another size in all than x-amz-mp-object-size says"));
            }
            let claims_whole = input.checksum_type.as_ref().map(|it| it.as_str().eq_ignore_ascii_case(ChecksumType::FULL_OBJECT));
            if claims_whole.is_some_and(|it| it != (upload.record.is_of_whole || upload.record.algorithm.is_none())) {
                return Err(s3_error!(InvalidRequest, "the upload was begun with another type of checksum"));
            }
            // The parts that were copied from private files have narrower modes.
            let private: Vec<&Attr> = parts.iter().map(|(attr, _)| attr).filter(|attr| attr.mode != FILE_MODE).collect();
            let bucket = &Bucket { is_private: upload.record.is_private, ..bucket.clone() };
            let object = bucket.begin(&key, &conditions, &private).await?;
            let mut joining = Joining::new(bucket, &upload, &parts, object);
            let assembled = assemble(&mut joining, etag, claimed, &conditions).await;
            if assembled.is_err() {
                joining.give_back(&numbers).await;
            }
            let digests = assembled?;
            if let Err(error) = upload.remove(&bucket.volume).await {
                tracing::warn!("the parts of a completed upload stay until they expire: {error}");
            }
            digests
        }
    };
    let mut output = CompleteMultipartUploadOutput {
        location: Some(request.uri.path().to_owned()),
        bucket: Some(input.bucket),
        key: Some(input.key),
        e_tag: digests.e_tag(),
        checksum_type: digests.checksum.as_ref().map(Checksum::kind),
        ..Default::default()
    };
    Checksum::put(digests.checksum.as_ref(), checksum_fields!(output));
    Ok(output)
}

pub(crate) async fn abort(bucket: &Bucket, input: AbortMultipartUploadInput) -> S3Result<AbortMultipartUploadOutput> {
    Multipart::find(bucket, &input.key, &input.upload_id).await?.remove(&bucket.volume).await.or_s3()?;
    Ok(AbortMultipartUploadOutput::default())
}

pub(crate) async fn list_parts(bucket: &Bucket, input: ListPartsInput) -> S3Result<ListPartsOutput> {
    let (upload, limit) = (Multipart::find(bucket, &input.key, &input.upload_id).await?, page_size(input.max_parts)?);
    let mut stored = upload.parts(&bucket.volume).await.or_s3()?;
    stored.retain(|(number, _)| Some(*number) > input.part_number_marker);
    let is_truncated = stored.len() > limit;
    let describe = async |(number, attr): (i32, Attr)| {
        let (digests, last_modified) = (Digests::read(&bucket.volume, &attr).await?, Some(system_time(attr.mtime).into()));
        let mut part = Part {
            part_number: Some(number),
            size: Some(attr.size as i64),
            e_tag: digests.e_tag(),
            last_modified,
            ..Default::default()
        };
        Checksum::put(digests.checksum.as_ref(), checksum_fields!(part));
        S3Result::<_>::Ok(part)
    };
    let parts = try_join_all(stored.into_iter().take(limit).map(describe).collect::<Vec<_>>()).await?;
    Ok(ListPartsOutput {
        bucket: Some(input.bucket),
        key: Some(input.key),
        upload_id: Some(input.upload_id),
        checksum_algorithm: upload.record.algorithm.map(|it| ChecksumAlgorithm::from_static(it.name())),
        storage_class: Some(StorageClass::from_static(StorageClass::STANDARD)),
        max_parts: Some(limit as i32),
        is_truncated: Some(is_truncated),
        part_number_marker: input.part_number_marker,
        next_part_number_marker: parts.last().and_then(|part| part.part_number),
        parts: Some(parts),
        ..Default::default()
    })
}

pub(crate) async fn list(bucket: &Bucket, input: ListMultipartUploadsInput) -> S3Result<ListMultipartUploadsOutput> {
    let asked = Asked::new(
        (&input.prefix, &input.delimiter),
        input.key_marker.as_deref(),
        input.max_uploads,
        input.encoding_type.as_ref(),
    )?;
    let (mut uploads, mut prefixes, mut last, mut is_truncated) = (Vec::new(), Vec::new(), (asked.after.to_owned(), None), false);
    for Multipart { id, attr, record, .. } in
        Multipart::all(bucket).await.or_s3()?.into_iter().filter(|it| it.record.key.starts_with(asked.prefix))
    {
        let common = asked.common(&record.key);
        let is_after_id = record.key == asked.after && input.upload_id_marker.as_ref().is_some_and(|marker| id > *marker);
        if !common.map_or(record.key.as_str() > asked.after || is_after_id, |common| common > last.0.as_str()) {
            continue;
        }
        if uploads.len() + prefixes.len() == asked.limit {
            is_truncated = true;
            break;
        }
        last = (common.unwrap_or(&record.key).to_owned(), common.is_none().then(|| id.clone()));
        match common {
            Some(common) => prefixes.push(CommonPrefix { prefix: Some(asked.shown(common)) }),
            None => uploads.push(MultipartUpload {
                key: Some(asked.shown(&record.key)),
                upload_id: Some(id),
                initiated: Some(system_time(attr.btime.unwrap_or(attr.mtime)).into()),
                storage_class: Some(StorageClass::from_static(StorageClass::STANDARD)),
                ..Default::default()
            }),
        }
    }
    Ok(ListMultipartUploadsOutput {
        bucket: Some(bucket.name.clone()),
        prefix: input.prefix.as_ref().map(|it| asked.shown(it)),
        delimiter: input.delimiter.as_ref().map(|it| asked.shown(it)),
        key_marker: Some(asked.shown(asked.after)),
        upload_id_marker: input.upload_id_marker.clone(),
        max_uploads: Some(asked.limit as i32),
        is_truncated: Some(is_truncated),
        next_key_marker: is_truncated.then(|| asked.shown(&last.0)),
        next_upload_id_marker: last.1.filter(|_| is_truncated),
        uploads: Some(uploads),
        common_prefixes: Some(prefixes),
        encoding_type: input.encoding_type.clone(),
        ..Default::default()
    })
}
