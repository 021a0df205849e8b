"""What browsers and lakehouses ask of a gateway. `gateway.rs` runs each class in a world of its own."""

import http.client
import json
import os
import subprocess
import unittest
from pathlib import Path
from urllib.parse import urlsplit

from s3_cases import B, code, connect, far, get, listed, s3
from support import MIB, MOUNT, URLS, at_once, content, keys_of

ADDRESS = urlsplit(URLS[0]).netloc
# boto3 signs URLs and forms with version 2 unless it is told otherwise.
usual = connect(signature=None)


def fetch(method, url, body=None, headers=None):
    """Sends a request to the first gateway, whatever host the URL names."""
    connection, url = http.client.HTTPConnection(ADDRESS, timeout=60), urlsplit(url)
    connection.request(method, f"{url.path}?{url.query}", body, {"Host": url.netloc or ADDRESS, **(headers or {})})
    with connection.getresponse() as response:
        return response.status, response.read(), response.headers


def post(form, data, name="a.txt", **fields):
    parts = [f'name="{field}"\r\n\r\n{value}'.encode() for field, value in {**form["fields"], **fields}.items()]
    parts.append(f'name="file"; filename="{name}"\r\n\r\n'.encode() + data)
    body = b"".join(b"--edge\r\nContent-Disposition: form-data; " + part + b"\r\n" for part in parts) + b"--edge--\r\n"
    return fetch("POST", form["url"], body, {"Content-Type": "multipart/form-data; boundary=edge"})


def upload(client, key, parts, **more):
    where = {**B, "Key": key, "UploadId": client.create_multipart_upload(**B, Key=key, **more)["UploadId"]}
    tags = [client.upload_part(**where, PartNumber=2 * at + 1, Body=part, **more)["ETag"] for at, part in enumerate(parts)]
    return {**where, "MultipartUpload": {"Parts": [{"PartNumber": 2 * at + 1, "ETag": tag} for at, tag in enumerate(tags)]}}


class Requests(unittest.TestCase):
    def test_version_2_is_taken_only_in_urls_that_it_signs_whole(self):
        def url(operation, seconds=600, **more):
            return usual.generate_presigned_url(operation, {**B, "Key": "v2/a b+ü", **more}, ExpiresIn=seconds)

        put = url("put_object", ContentType="a/b", Metadata={"who": "me"})
        self.assertIn("AWSAccessKeyId=", put)
        self.assertEqual(fetch("PUT", put, b"signed")[0], 200)
        self.assertEqual(fetch("HEAD", usual.generate_presigned_url("head_bucket", B))[0], 200)
        status, data, headers = fetch("GET", url("get_object", 7 * 86400, ResponseContentDisposition="attachment; filename=a&b"))
        self.assertEqual((status, data, headers["content-type"], headers["x-amz-meta-who"]), (200, b"signed", "a/b", "me"))
        for method, refused, headers in [
            ("GET", url("get_object", 7 * 86400 + 60), {}),
            ("GET", url("get_object", -5), {}),
            ("GET", url("get_object") + "&attributes", {}),
            ("GET", url("get_object") + "&tagging", {}),
            ("GET", url("get_object") + "&Expires=1", {}),
            ("GET", url("get_object").replace("/v2/", "/v3/"), {}),
            ("DELETE", url("get_object"), {}),
            ("PUT", url("put_object") + "&x-amz-copy-source=demo/secret", {}),
            ("PUT", url("put_object"), {"x-amz-copy-source": "demo/secret"}),
            ("PUT", put, {"content-type": "text/html"}),
        ]:
            self.assertEqual(fetch(method, refused, None, headers)[0], 403, refused)
        self.assertEqual(get("v2/a b+ü"), b"signed")

    def test_a_form_stores_only_what_its_policy_allows(self):
        def form(seconds=600, client=s3):
            conditions = [["content-length-range", 2, 3 * MIB], ["starts-with", "$Content-Type", "text/"], {"x-amz-meta-who": "me"}]
            fields = {"Content-Type": "text/csv", "x-amz-meta-who": "me", "success_action_status": "201"}
            return client.generate_presigned_post(B["Bucket"], "form/${filename}", fields, [*conditions, {"success_action_status": "201"}], seconds)

        data = content("form", 3 * MIB)
        status, said, _ = post(form(), data, "C:\\photos\\ü.csv")
        head = far.head_object(**B, Key="form/ü.csv")
        self.assertEqual((status, head["ContentType"], head["Metadata"], get("form/ü.csv") == data), (201, "text/csv", {"who": "me"}, True))
        self.assertIn("<Key>form/ü.csv</Key>".encode(), said)
        for expected, (_, said, _) in [
            ("EntityTooLarge", post(form(), data + b"x")),
            ("EntityTooSmall", post(form(), b"x")),
            ("AccessDenied", post(form(-5), b"xx")),
            ("AccessDenied", post(form(), b"xx", key="elsewhere")),
            ("AccessDenied", post(form(), b"xx", **{"Content-Type": "text/plain,image/png"})),
            ("AccessDenied", post(form(), b"xx", acl="private")),
            ("AccessDenied", post({"url": form()["url"], "fields": {"key": "form/x"}}, b"xx")),
            ("SignatureDoesNotMatch", post(form(), b"xx", **{"x-amz-signature": "00"})),
            ("InvalidArgument", post(form(), b"xx", key="form/../x")),
            ("InvalidRequest", post(form(client=usual), b"xx")),
            ("MalformedPOSTRequest", post(form(), b"xx", **{"x-ignore-long": "x" * 70_000})),
        ]:
            self.assertIn(f"<Code>{expected}</Code>".encode(), said)
        self.assertEqual(listed(Prefix="form/") + listed(Prefix="elsewhere"), ["form/ü.csv"])

    def test_the_bucket_may_be_in_the_host_of_a_named_domain(self):
        s3.put_object(**B, Key="hosted", Body=b"hosted")
        for signature in ["s3v4", None]:
            client = connect("http://s3.example.test:1", signature=signature, s3={"addressing_style": "virtual"})
            url = client.generate_presigned_url("get_object", {**B, "Key": "hosted"})
            self.assertEqual((urlsplit(url).netloc, fetch("GET", url)[1]), ("demo.s3.example.test:1", b"hosted"))
        client = connect("http://s3.example.test:1", s3={"addressing_style": "virtual"})
        self.assertEqual(post(client.generate_presigned_post(B["Bucket"], "hosted"), b"new")[0], 204)
        other = connect("http://other.test:1", s3={"addressing_style": "virtual"}).generate_presigned_url("get_object", {**B, "Key": "hosted"})
        self.assertIn(b"NoSuchBucket", fetch("GET", other)[1])

    def test_an_object_knows_its_parts(self):
        parts = [content("one", 5 * MIB), content("two", 5 * MIB + 1), b"three"]
        done = s3.complete_multipart_upload(**upload(s3, "parted", parts, ChecksumAlgorithm="CRC32"))
        s3.copy_object(**B, Key="parted-copy", CopySource="demo/parted")
        for number, part in enumerate(parts, 1):
            got = far.get_object(**B, Key="parted-copy", PartNumber=number, ChecksumMode="ENABLED")
            self.assertEqual((got["PartsCount"], got["Body"].read() == part, "ChecksumCRC32" in got), (3, True, True))
        self.assertEqual(code(s3.get_object, Key="parted", PartNumber=4), "InvalidPartNumber")
        names = ["ETag", "Checksum", "ObjectParts", "ObjectSize", "StorageClass"]
        about = far.get_object_attributes(**B, Key="parted", ObjectAttributes=names, PartNumberMarker=1, MaxParts=1)
        page = about["ObjectParts"]
        self.assertEqual((about["ETag"], about["ObjectSize"], about["Checksum"]["ChecksumType"]), (done["ETag"].strip('"'), 10 * MIB + 6, "COMPOSITE"))
        self.assertEqual((page["TotalPartsCount"], page["IsTruncated"], [part["Size"] for part in page["Parts"]]), (3, True, [5 * MIB + 1]))
        (MOUNT / "parted").write_bytes(b"changed")
        self.assertEqual(get("parted", PartNumber=1), b"changed")
        self.assertNotIn("ObjectParts", s3.get_object_attributes(**B, Key="parted", ObjectAttributes=names))

    def test_a_deletion_keeps_its_conditions(self):
        old, new = (s3.put_object(**B, Key="guarded", Body=body)["ETag"] for body in [b"old", b"newer"])
        modified = s3.head_object(**B, Key="guarded")["LastModified"]
        for wrong in [{"IfMatch": old}, {"IfMatchSize": 3}, {"IfMatchLastModifiedTime": "2001-01-01"}]:
            self.assertEqual(code(far.delete_object, Key="guarded", **wrong), "PreconditionFailed")
        many = far.delete_objects(**B, Delete={"Objects": [{"Key": "guarded", "ETag": old}]})
        self.assertEqual((many["Errors"][0]["Code"], get("guarded")), ("PreconditionFailed", b"newer"))
        far.delete_object(**B, Key="guarded", IfMatch=new, IfMatchSize=5, IfMatchLastModifiedTime=modified)
        self.assertEqual(code(s3.get_object, Key="guarded"), "NoSuchKey")
        for _ in range(20):
            etag = s3.put_object(**B, Key="raced", Body=b"old")["ETag"]
            calls = [lambda etag=etag: code(far.delete_object, Key="raced", IfMatch=etag), lambda: s3.put_object(**B, Key="raced", Body=b"new")]
            at_once(lambda call: call(), calls)
            self.assertEqual(get("raced"), b"new")

    def test_of_those_who_claim_an_object_by_deleting_it_one_wins(self):
        for key in ["claimed", "claims/job"] * 2:
            etag = s3.put_object(**B, Key=key, Body=b"job")["ETag"]
            codes = at_once(lambda client, key=key, etag=etag: code(client.delete_object, Key=key, IfMatch=etag), [s3, far] * 4)
            self.assertEqual(sorted(codes, key=str), ["NoSuchKey"] * 7 + [None])
        many = s3.delete_objects(**B, Delete={"Objects": [{"Key": "claimed", "ETag": etag}, {"Key": "claims/job"}]})
        self.assertEqual((many["Errors"][0]["Code"], many["Deleted"]), ("NoSuchKey", [{"Key": "claims/job"}]))

    def test_versions_are_listed_and_deleted_with_their_directories(self):
        for _ in range(5):
            keys = sorted(key for number in range(8) for key in [f"lake/{number}/", f"lake/{number}/f", f"lake/{number}/d/", f"lake/{number}/d/f"])
            at_once(lambda key: s3.put_object(**B, Key=key), keys)
            pages = far.get_paginator("list_object_versions").paginate(**B, Prefix="lake/", PaginationConfig={"PageSize": 7})
            versions = [{"Key": version["Key"], "VersionId": version["VersionId"]} for page in pages for version in page["Versions"]]
            self.assertEqual(versions, [{"Key": key, "VersionId": "null"} for key in keys])
            s3.delete_objects(**B, Delete={"Objects": versions})
            self.assertEqual(listed(Prefix="lake", Delimiter="/"), [])

    def test_answers_have_types_owners_and_ids(self):
        (MOUNT / "page.html").write_text("<p>")
        s3.put_object(**B, Key="said.html", ContentType="text/html")
        guessed, said = (far.head_object(**B, Key=key)["ResponseMetadata"]["HTTPHeaders"] for key in ["page.html", "said.html"])
        names = ["content-type", "x-content-type-options", "content-security-policy"]
        self.assertEqual([[it.get(name) for name in names] for it in [guessed, said]], [["text/html", "nosniff", "sandbox"], ["text/html", None, None]])
        owners = [s3.list_objects_v2(**B, Prefix="page", FetchOwner=fetches)["Contents"][0].get("Owner", {}).get("ID") for fetches in [True, False]]
        self.assertEqual(owners, ["demo", None])
        _, error, headers = fetch("GET", "/demo/page.html")
        self.assertIn(f"<RequestId>{headers['x-amz-request-id']}</RequestId>".encode(), error)
        url = s3.generate_presigned_url("put_object", {**B, "Key": "page.html"})
        self.assertIn(b"InvalidDigest", fetch("PUT", url, b"x", {"Content-MD5": ""})[1])
        preflight = {"Origin": "https://app.example.test", "Access-Control-Request-Method": "PUT"}
        self.assertEqual(fetch("OPTIONS", url, None, preflight)[0], 403, "no origin is allowed until it is named")


class Quotas(unittest.TestCase):
    def test_an_upload_needs_no_room_for_two_and_its_parts_skip_the_trash(self):
        def farshore(*words):
            return subprocess.run([os.environ["FARSHORE_BIN"], *words], capture_output=True, text=True, check=True).stdout

        parts = [content(str(number), 5 * MIB) for number in range(3)]
        team = connect(keys=keys_of("team"))
        team.put_object(**B, Key="inner/")
        farshore("quota", "set", "demo", "--path", "/team", "--capacity", "16MiB")
        farshore("quota", "set", "demo", "--path", "/team/inner", "--capacity", "1MiB")
        where = upload(team, "inner/whole", parts)
        self.assertEqual(code(team.complete_multipart_upload, **where), "QuotaExceeded")
        farshore("quota", "set", "demo", "--path", "/team/inner", "--capacity", "16MiB")
        team.complete_multipart_upload(**where)
        self.assertTrue(get("inner/whole", team) == b"".join(parts), "the refused completion has given the parts back")
        # The volume has 15 MiB so far. Its quota also counts the object before that has its name.
        farshore("quota", "set", "demo", "--path", "/", "--capacity", "36MiB")
        s3.complete_multipart_upload(**upload(s3, "whole", parts))
        self.assertTrue(get("whole") == b"".join(parts))
        self.assertIn("0 entries of 0 B, with trash_days = 1", farshore("trash", "list", "demo"))


class Presign(unittest.TestCase):
    def test_the_page_gets_its_requests(self):
        """The second gateway serves the page, so the first one is another origin."""
        far.put_object(**B, Key="index.html", Body=b"<title>app</title>", ContentType="text/html")
        s3.put_object(**B, Key="guessed.html", Body=b"<title>safe</title><script>document.title = 'ran'</script>")
        signed = {operation: usual.generate_presigned_url(operation, {**B, "Key": "put"}) for operation in ["put_object", "get_object", "delete_object"]}
        signed["put_object"] = s3.generate_presigned_url("put_object", {**B, "Key": "put"})
        signed["form"] = s3.generate_presigned_post(B["Bucket"], "posted/${filename}")
        for key in ["index.html", "guessed.html"]:
            signed[key] = far.generate_presigned_url("get_object", {**B, "Key": key})
        Path("signed.json").write_text(json.dumps(signed))


if __name__ == "__main__":
    unittest.main()
