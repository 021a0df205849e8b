"""Drives gateways with boto3. `gateway.rs` runs each class in a world of its own."""

import base64
import hashlib
import http.client
import os
import signal
import struct
import unittest
import zlib
from pathlib import Path
from urllib.parse import urlsplit

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from support import LOGIN, MIB, MOUNT, URLS, answer_to, at_once, content, keys_of, send, wait_for, write_until_enough

B = {"Bucket": os.environ.get("VOLUME", "demo")}


def connect(url=URLS[0], keys=LOGIN, signature="s3v4", **more):
    config = Config(signature_version=signature, retries={"total_max_attempts": 1}, max_pool_connections=32, read_timeout=120, **more)
    return boto3.session.Session().client(
        "s3",
        endpoint_url=url,
        aws_access_key_id=keys[0],
        aws_secret_access_key=keys[1],
        region_name="us-east-1",
        verify="tls.crt" if url.startswith("https") else None,
        config=config,
    )


s3, far = connect(), connect(URLS[-1])


def get(key, client=s3, **more):
    return client.get_object(**{**B, "Key": key, **more})["Body"].read()


def code(call, **arguments):
    """The code of the error that a call gets, or None."""
    try:
        call(**{**B, **arguments})
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


def listed(client=s3, operation="list_objects_v2", size=1000, **arguments):
    pages = client.get_paginator(operation).paginate(**{**B, **arguments}, PaginationConfig={"PageSize": size})
    found = []
    for page in pages:
        keys = [item["Key"] for item in page.get("Contents", [])]
        assert keys == sorted(keys)
        found += sorted(keys + [item["Prefix"] for item in page.get("CommonPrefixes", [])])
    return found


def presigned(operation, key, seconds=600):
    url = urlsplit(s3.generate_presigned_url(operation, {**B, "Key": key}, ExpiresIn=seconds))
    return f"{url.path}?{url.query}"


def plain(method, target, body=None, headers=None):
    connection = http.client.HTTPConnection(urlsplit(URLS[0]).netloc, timeout=60)
    connection.request(method, target, body, headers or {})
    response = connection.getresponse()
    answer = response.status, response.read()
    connection.close()
    return answer


def begin_put(key, length, data=b""):
    head = f"PUT {presigned('put_object', key)} HTTP/1.1\r\nHost: {urlsplit(URLS[0]).netloc}\r\nConnection: close\r\n"
    return send(URLS[0], f"{head}Content-Length: {length}\r\n\r\n".encode() + data)


class Objects(unittest.TestCase):
    def test_a_mount_and_a_gateway_see_each_other(self):
        data = content("seen", 3 * MIB + 5)
        put = s3.put_object(**B, Key="seen/a b/ü+%.bin", Body=data, ContentType="a/b", Metadata={"who": "me"}, Tagging="k=v")
        self.assertEqual(put["ETag"], f'"{hashlib.md5(data).hexdigest()}"')
        path = MOUNT / "seen/a b/ü+%.bin"
        self.assertEqual((path.read_bytes() == data, os.getxattr(path, "user.s3.meta.who")), (True, b"me"))
        head = far.head_object(**B, Key="seen/a b/ü+%.bin", ChecksumMode="ENABLED")
        self.assertEqual((head["ContentType"], head["Metadata"], head["ETag"]), ("a/b", {"who": "me"}, put["ETag"]))
        self.assertEqual(base64.b64decode(head["ChecksumCRC32"]), zlib.crc32(data).to_bytes(4, "big"))
        self.assertEqual(far.get_object_tagging(**B, Key="seen/a b/ü+%.bin")["TagSet"], [{"Key": "k", "Value": "v"}])
        self.assertEqual(get("seen/a b/ü+%.bin", far, Range=f"bytes={MIB - 2}-{MIB + 2}"), data[MIB - 2 : MIB + 3])
        self.assertEqual(get("seen/a b/ü+%.bin", Range="bytes=-3"), data[-3:])
        self.assertEqual(code(s3.get_object, Key="seen/a b/ü+%.bin", Range=f"bytes={4 * MIB}-"), "InvalidRange")
        self.assertEqual(code(s3.get_object, Key="seen/a b/ü+%.bin", IfNoneMatch=put["ETag"]), "304")
        path.write_bytes(b"from the mount")
        self.assertEqual(get("seen/a b/ü+%.bin", far), b"from the mount")
        self.assertEqual(code(s3.get_object, Key="seen/a b/ü+%.bin", IfMatch=put["ETag"]), "PreconditionFailed")
        far.delete_object(**B, Key="seen/a b/ü+%.bin")
        self.assertEqual(code(s3.get_object, Key="seen/a b/ü+%.bin"), "NoSuchKey")
        wait_for("the empty directories to go", lambda: not (MOUNT / "seen").exists())

    def test_listings_have_the_order_of_s3(self):
        keys = sorted("list/" + key for key in ["a.b/x", "a/x", "a/y/z", "a!", "a0", "b/", "b/c", "é", "c <&>"])
        for key in keys:
            s3.put_object(**B, Key=key)
        tops = sorted("list/" + key for key in ["a.b/", "a/", "a!", "a0", "b/", "é", "c <&>"])
        for operation in ["list_objects", "list_objects_v2"]:
            for size in [1, 2, 1000]:
                self.assertEqual(listed(far, operation, size, Prefix="list/"), keys)
                self.assertEqual(listed(far, operation, size, Prefix="list/", Delimiter="/"), tops)
        self.assertEqual(listed(Prefix="list/a", StartAfter="list/a.b/x"), ["list/a/x", "list/a/y/z", "list/a0"])
        self.assertEqual(listed(Prefix="list/a", Delimiter=".")[:2], ["list/a!", "list/a."])
        deleted = s3.delete_objects(**B, Delete={"Objects": [{"Key": key} for key in [*keys, "list/none"]]})
        self.assertEqual((len(deleted["Deleted"]), listed(far, Prefix="list/")), (len(keys) + 1, []))

    def test_an_upload_goes_on_at_another_gateway_and_copies_write_no_blocks(self):
        first, last, where = content("first", 5 * MIB), b"the end", {**B, "Key": "parts/whole"}
        where["UploadId"] = s3.create_multipart_upload(**where, Metadata={"a": "b"})["UploadId"]
        s3.upload_part(**where, PartNumber=1, Body=first)
        self.assertEqual([upload["Key"] for upload in far.list_multipart_uploads(**B)["Uploads"]], ["parts/whole"])
        far.upload_part(**where, PartNumber=7, Body=last)
        self.assertEqual(listed(Prefix="parts"), [])
        parts = [{"PartNumber": part["PartNumber"], "ETag": part["ETag"]} for part in s3.list_parts(**where)["Parts"]]
        self.assertEqual(code(s3.complete_multipart_upload, **where, MultipartUpload={"Parts": parts[::-1]}), "InvalidPartOrder")

        def large_blocks():
            return {path.name for path in Path("world/buckets/us-east").rglob(f"*_{MIB}=")}

        before = large_blocks()
        self.assertGreaterEqual(len(before), 4)
        done = far.complete_multipart_upload(**where, MultipartUpload={"Parts": parts})
        digests = hashlib.md5(first).digest() + hashlib.md5(last).digest()
        self.assertEqual(done["ETag"], f'"{hashlib.md5(digests).hexdigest()}-2"')
        self.assertEqual(s3.complete_multipart_upload(**where, MultipartUpload={"Parts": parts})["ETag"], done["ETag"])
        s3.copy_object(**B, Key="parts/copy", CopySource="demo/parts/whole")
        where = {**B, "Key": "parts/range"}
        where["UploadId"] = s3.create_multipart_upload(**where)["UploadId"]
        part = s3.upload_part_copy(**where, PartNumber=1, CopySource="demo/parts/copy", CopySourceRange=f"bytes=3-{4 * MIB}")
        s3.complete_multipart_upload(**where, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["CopyPartResult"]["ETag"]}]})
        self.assertEqual(large_blocks() - before, set())
        self.assertTrue(get("parts/copy", far) == first + last and get("parts/range") == first[3 : 4 * MIB + 1])
        self.assertEqual(s3.head_object(**B, Key="parts/copy")["Metadata"], {"a": "b"})
        self.assertNotIn("Uploads", s3.list_multipart_uploads(**B))

    def test_conditions_are_atomic_across_regions(self):
        clients = [s3, far] * 3
        for key in [f"race/{number}" for number in range(5)]:
            codes = at_once(lambda client, key=key: code(client.put_object, Key=key, Body=b"0", IfNoneMatch="*"), clients)
            self.assertEqual(sorted(map(str, codes)), ["None"] + ["PreconditionFailed"] * 5)

        def count(client):
            added = 0
            while added < 5:
                old = client.get_object(**B, Key="race/0")
                failed = code(client.put_object, Key="race/0", Body=str(int(old["Body"].read()) + 1), IfMatch=old["ETag"])
                self.assertIn(failed, [None, "PreconditionFailed", "ConditionalRequestConflict"])
                added += failed is None

        at_once(count, clients)
        self.assertEqual(get("race/0"), b"30")
        self.assertEqual(sorted(os.listdir(MOUNT / "race")), list("01234"))

    def test_a_wrong_checksum_changes_nothing(self):
        s3.put_object(**B, Key="sums", Body=b"old")
        for claim in [{"ContentMD5": "A" * 22 + "=="}, {"ChecksumCRC32": "AAAAAA=="}, {"ChecksumSHA256": "A" * 43 + "="}]:
            self.assertEqual(code(s3.put_object, Key="sums", Body=b"new", **claim), "BadDigest")
        unknown = {"x-amz-checksum-sha512": "A" * 86 + "=="}
        other = connect()
        other.meta.events.register("before-call.s3", lambda params, **_: params["headers"].update(unknown))
        self.assertEqual(code(other.put_object, Key="sums", Body=b"new"), "NotImplemented")
        self.assertEqual(get("sums"), b"old")

    def test_law_36_an_overwritten_file_keeps_its_access_and_no_set_id_bit(self):
        path = MOUNT / "private"
        path.write_bytes(b"old")
        os.chown(path, 1000, 1001)
        rules = [(1, 6, -1), (2, 4, 1002), (4, 0, -1), (16, 4, -1), (32, 0, -1)]
        acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *rule) for rule in rules)
        os.setxattr(path, "system.posix_acl_access", acl)
        path.chmod(0o6640)
        os.setxattr(path, "security.capability", struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0))
        where = {**B, "Key": "private"}

        def in_parts():
            upload = {**where, "UploadId": s3.create_multipart_upload(**where)["UploadId"]}
            tag = s3.upload_part(**upload, PartNumber=1, Body=b"parts")["ETag"]
            s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": tag}]})

        for overwrite, data in [
            (lambda: s3.put_object(**where, Body=b"new"), b"new"),
            (lambda: s3.copy_object(**where, CopySource=where, MetadataDirective="REPLACE", Metadata={"mtime": "1"}), b"new"),
            (in_parts, b"parts"),
        ]:
            overwrite()
            with path.open("rb") as file:
                found = os.fstat(file.fileno())
                self.assertEqual((file.read(), found.st_mode & 0o7777, found.st_uid, found.st_gid), (data, 0o640, 1000, 1001))
                self.assertEqual(os.getxattr(file.fileno(), "system.posix_acl_access"), acl)
                self.assertNotIn("security.capability", os.listxattr(file.fileno()))
        s3.copy_object(**B, Key="private-copy", CopySource=where)
        upload = {**B, "Key": "private-parts", "UploadId": s3.create_multipart_upload(**B, Key="private-parts")["UploadId"]}
        tag = s3.upload_part_copy(**upload, PartNumber=1, CopySource=where)["CopyPartResult"]["ETag"]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": tag}]})
        self.assertEqual([(MOUNT / name).stat().st_mode & 0o777 for name in ["private-copy", "private-parts"]], [0o600, 0o600])

    def test_a_presigned_url_allows_only_what_was_signed(self):
        self.assertEqual(plain("PUT", presigned("put_object", "signed"), b"data")[0], 200)
        self.assertEqual(plain("GET", presigned("get_object", "signed")), (200, b"data"))
        self.assertEqual(plain("PUT", presigned("put_object", "other"), b"", {"x-amz-copy-source": "demo/signed"})[0], 403)
        self.assertEqual(plain("DELETE", presigned("get_object", "signed"))[0], 403)
        self.assertEqual(plain("GET", presigned("get_object", "signed", 8 * 86400))[0], 400)
        short = presigned("get_object", "signed", 1)
        wait_for("the URL to expire", lambda: plain("GET", short)[0] == 403, 10)
        self.assertEqual(plain("GET", "/demo/signed")[0], 403)
        self.assertEqual(code(connect(keys=(LOGIN[0], "wrong")).get_object, Key="signed"), "SignatureDoesNotMatch")
        self.assertEqual(code(connect(signature="s3").get_object, Key="signed"), "InvalidRequest")

    def test_what_is_not_there_says_so(self):
        self.assertEqual(code(s3.put_bucket_versioning, VersioningConfiguration={"Status": "Enabled"}), "NotImplemented")
        self.assertEqual(code(s3.put_object, Key="none", ServerSideEncryption="AES256"), "NotImplemented")
        self.assertEqual(code(s3.put_object, Key="none", ACL="public-read"), "NotImplemented")
        self.assertEqual(code(s3.create_bucket, Bucket="other"), "NotImplemented")
        self.assertEqual(code(s3.list_objects_v2, Bucket="other"), "NoSuchBucket")


class Buckets(unittest.TestCase):
    def test_buckets_come_and_go(self):
        for name in ["one", "two"]:
            s3.create_bucket(Bucket=name)
        self.assertEqual([bucket["Name"] for bucket in s3.list_buckets()["Buckets"]], ["one", "two"])
        # Over TLS boto3 sends chunks, with the checksum after them.
        Path("large").write_bytes(content("large", 17 * MIB))
        s3.upload_file("large", "one", "a/large")
        s3.copy({"Bucket": "one", "Key": "a/large"}, "two", "copy")
        s3.download_file("two", "copy", "back")
        self.assertTrue(Path("back").read_bytes() == Path("large").read_bytes())
        self.assertEqual(code(s3.delete_bucket, Bucket="one"), "BucketNotEmpty")
        s3.delete_object(Bucket="one", Key="a/large")
        s3.delete_bucket(Bucket="one")
        self.assertEqual(code(s3.put_object, Bucket="one", Key="late"), "NoSuchBucket")
        where = {"Bucket": "two", "Key": "left"}
        where["UploadId"] = s3.create_multipart_upload(**where)["UploadId"]
        wait_for("the upload to expire", lambda: code(s3.list_parts, **where) == "NoSuchUpload")


class Tokens(unittest.TestCase):
    def test_no_key_and_no_link_leads_out_of_a_directory(self):
        team = connect(keys=keys_of("team"))
        s3.put_object(**B, Key="secret", Body=b"secret")
        (MOUNT / "team/link").symlink_to("../secret")
        (MOUNT / "team/up").symlink_to("..")
        team.put_object(**B, Key="own", Body=b"own")
        self.assertEqual(((MOUNT / "team/own").read_bytes(), listed(team), listed(team, Prefix="../")), (b"own", ["own"], []))
        for key in ["../secret", "link", "up/secret", "/secret", "a/../../secret"]:
            self.assertEqual(code(team.get_object, Key=key), "NoSuchKey", key)
            self.assertEqual(code(team.copy_object, Key="stolen", CopySource={**B, "Key": key}), "NoSuchKey", key)
            team.delete_object(**B, Key=key)
        for key in ["../x", "up/x", "a//x", ".farshore-uploads/x"]:
            self.assertIsNotNone(code(team.put_object, Key=key), key)
        self.assertEqual((get("secret"), (MOUNT / "x").exists()), (b"secret", False))
        self.assertEqual(code(team.put_object, Key="big", Body=bytes(2 * MIB)), "QuotaExceeded")
        self.assertEqual(listed(team), ["own"])

    def test_readers_and_appenders_change_nothing(self):
        reader, appender = connect(keys=keys_of("reader")), connect(keys=keys_of("appender"))
        appender.put_object(**B, Key="log/1", Body=b"first")
        self.assertEqual(code(reader.put_object, Key="log/2"), "AccessDenied")
        self.assertEqual(code(appender.put_object, Key="log/2", Metadata={"a": "b"}), "AccessDenied")
        for client in [reader, appender]:
            self.assertEqual([code(client.put_object, Key="log/1"), code(client.delete_object, Key="log/1")], ["AccessDenied"] * 2)
        self.assertEqual((get("log/1", reader), os.listdir(MOUNT / "log")), (b"first", ["1"]))
        self.assertEqual(get("log/1", connect(keys=keys_of("gone"))), b"first")


class Revoked(unittest.TestCase):
    def test_its_keys_end_with_a_token(self):
        gone = connect(keys=keys_of("gone"))
        self.assertEqual([code(gone.get_object, Key="log/1"), code(gone.put_object, Key="late")], ["AccessDenied"] * 2)


class Begun(unittest.TestCase):
    def test_an_upload_is_begun(self):
        s3.create_multipart_upload(**B, Key="open")


class StillOpen(unittest.TestCase):
    def test_the_upload_is_listed(self):
        self.assertEqual([upload["Key"] for upload in s3.list_multipart_uploads(**B).get("Uploads", [])], ["open"])


class Limits(unittest.TestCase):
    def test_bad_requests_end_and_leave_nothing(self):
        slow_head, slow_body = send(URLS[0], b"GET /demo HTTP/1.1\r\nHo"), begin_put("slow", 100, b"some")
        self.assertIn(b" 400 ", answer_to(send(URLS[0], b"\x00\x01 nonsense\r\n\r\n")))
        self.assertIn(b"EntityTooLarge", answer_to(begin_put("huge", 6 << 30)))
        self.assertIn(b"RequestHeaderSectionTooLarge", plain("GET", "/demo", None, {"x-long": "a" * 20_000})[1])
        self.assertEqual(code(s3.put_object, Key="meta", Metadata={"a": "b" * 3000}), "MetadataTooLarge")
        self.assertEqual(code(s3.put_object, Key="k" * 256), "KeyTooLongError")
        begin_put("cut", 100, b"some").close()
        self.assertNotIn(b" 200 ", answer_to(slow_head))
        self.assertIn(b"RequestTimeout", answer_to(slow_body))
        self.assertEqual(listed(), [])


class Killed(unittest.TestCase):
    def test_the_old_object_stays(self):
        s3.put_object(**B, Key="kept", Body=b"old")
        with begin_put("kept", 40 * MIB, bytes(30 * MIB)):
            self.assertEqual(get("kept", far), b"old")
            os.kill(int(os.environ["PID"]), signal.SIGKILL)
        self.assertEqual((get("kept", far), listed(far)), (b"old", ["kept"]))


class Load(unittest.TestCase):
    def test_what_was_acknowledged_is_there_and_all_else_is_whole(self):
        clients = {url: connect(url) for url in URLS}

        def put(url, name, data):
            try:
                return code(clients[url].put_object, Key=name, Body=data) is None
            except BotoCoreError:
                return False

        acknowledged = write_until_enough(put)
        present = listed(far)
        self.assertEqual(set(acknowledged) - set(present), set())
        self.assertEqual([name for name in present if get(name, clients[URLS[1]]) != content(name)], [])


def finish_what_was_begun(case, client):
    """The object and the upload of `BeforeTheLoss` are as they were, and both can be changed."""
    head = client.head_object(**B, Key="s3/object")
    case.assertEqual((head["Metadata"], head["ETag"]), ({"a": "b"}, Path("etag").read_text()))
    case.assertTrue(get("s3/object", client) == content("object", 3 * MIB))
    case.assertEqual(code(client.put_object, Key="s3/object", Body=b"no", IfNoneMatch="*"), "PreconditionFailed")
    client.put_object(**B, Key="s3/object", Body=b"new", IfMatch=head["ETag"])
    (upload,) = client.list_multipart_uploads(**B)["Uploads"]
    where = {**B, "Key": upload["Key"], "UploadId": upload["UploadId"]}
    client.upload_part(**where, PartNumber=2, Body=b"the end")
    parts = [{"PartNumber": part["PartNumber"], "ETag": part["ETag"]} for part in client.list_parts(**where)["Parts"]]
    client.complete_multipart_upload(**where, MultipartUpload={"Parts": parts})
    case.assertTrue(get("s3/parts", client) == content("part", 5 * MIB) + b"the end")
    case.assertEqual(listed(client, Prefix="s3/"), ["s3/object", "s3/parts"])


class BeforeTheLoss(unittest.TestCase):
    def test_an_object_is_put_and_an_upload_begun(self):
        team, data = connect(keys=keys_of("team")), content("object", 3 * MIB)
        Path("etag").write_text(team.put_object(**B, Key="s3/object", Body=data, Metadata={"a": "b"})["ETag"])
        where = {**B, "Key": "s3/parts"}
        team.upload_part(**where, UploadId=team.create_multipart_upload(**where)["UploadId"], PartNumber=1, Body=content("part", 5 * MIB))
        self.assertTrue(get("s3/object") == data)


class AfterTheLoss(unittest.TestCase):
    def test_the_same_gateway_and_the_same_keys_go_on(self):
        finish_what_was_begun(self, connect(keys=keys_of("team")))


class PartWithoutCopy(unittest.TestCase):
    def test_an_upload_over_an_object_begins(self):
        where = {**B, "Key": "kept"}
        s3.upload_part(**where, UploadId=s3.create_multipart_upload(**where)["UploadId"], PartNumber=1, Body=content("part", 5 * MIB))


class PartIsLost(unittest.TestCase):
    def test_law_35_the_upload_is_not_completed_and_the_object_stays(self):
        upload = {**B, "Key": "kept", "UploadId": s3.list_multipart_uploads(**B)["Uploads"][0]["UploadId"]}
        s3.upload_part(**upload, PartNumber=2, Body=b"the end")
        parts = [{"PartNumber": part["PartNumber"], "ETag": part["ETag"]} for part in s3.list_parts(**upload)["Parts"]]
        self.assertEqual(len(parts), 2)
        self.assertIsNotNone(code(s3.complete_multipart_upload, **upload, MultipartUpload={"Parts": parts}))
        self.assertEqual(get("kept"), b"kept")


class Restored(unittest.TestCase):
    def test_it_has_the_earlier_object_and_the_upload(self):
        finish_what_was_begun(self, s3)


if __name__ == "__main__":
    unittest.main()
