"""Drives a gateway and a WebDAV server on a volume with two zones. `zones/doors.rs` starts them.

The directories `z1`, `beside` and `fixed` lie in zone 1. `fixed` is too large to move, and `spread` spreads its subdirectories.
"""

import base64
import unittest

from s3_cases import B, code, get, listed, s3
from support import MIB, MOUNT, content, wait_for
from webdav_cases import THERE, ask


def zone_of(path):
    return (path.stat().st_ino >> 38) % 1024


def dav(*arguments, **more):
    return ask(*arguments, url=THERE, **more)


class Zones(unittest.TestCase):
    def test_objects_come_and_go_with_their_junctions(self):
        keys = ["spread/p0/deep/object", "spread/p1/deep/object"]
        for key in keys:
            self.assertEqual(code(s3.put_object, Key=key, Body=b"x", ContentMD5=base64.b64encode(bytes(16)).decode()), "BadDigest")
        wait_for("the directory of a refused object to go", lambda: not listed(Prefix="spread/p", Delimiter="/"))
        for key in keys:
            s3.put_object(**B, Key=key, Body=content(key))
        self.assertEqual({zone_of(MOUNT / key) for key in keys}, {0, 1})
        self.assertEqual(listed(Prefix="spread/p", size=1), keys)
        s3.copy_object(**B, Key=keys[1], CopySource={**B, "Key": keys[0]})
        self.assertEqual(get(keys[1]), content(keys[0]))
        for key in keys:
            s3.delete_object(**B, Key=key)
        self.assertEqual(listed(Prefix="spread/p", Delimiter="/"), [])

    def test_parts_lie_in_the_zone_of_their_key(self):
        s3.put_object(**B, Key="z1/tail", Body=b"tail")
        keys, head = ["spread/m0/large", "spread/m1/large"], bytes(5 * MIB)
        uploads = [{**B, "Key": key, "UploadId": s3.create_multipart_upload(**B, Key=key)["UploadId"]} for key in keys]
        self.assertEqual([upload["Key"] for upload in s3.list_multipart_uploads(**B)["Uploads"]], keys)
        for upload in uploads:
            first = s3.upload_part(**upload, PartNumber=1, Body=head)
            second = s3.upload_part_copy(**upload, PartNumber=2, CopySource={**B, "Key": "z1/tail"})["CopyPartResult"]
            zones = [zone_of(part) for part in (MOUNT / ".farshore-uploads").rglob(f"{upload['UploadId']}/00001")]
            parts = [{"PartNumber": number, "ETag": part["ETag"]} for number, part in enumerate([first, second], 1)]
            s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
            self.assertEqual(zones, [zone_of(MOUNT / upload["Key"])])
            self.assertTrue(get(upload["Key"]) == head + b"tail")
        self.assertNotIn("Uploads", s3.list_multipart_uploads(**B))
        self.assertEqual([path for path in (MOUNT / ".trash").rglob("*") if path.stat().st_size == len(head)], [])

    def test_files_cross_zones_and_directories_do_unless_both_parents_must_stay(self):
        for directory in ("/dav", "/z1/dav", "/beside/dav"):
            self.assertEqual([dav("MKCOL", directory).status, dav("PUT", f"{directory}/file", directory).status], [201, 201])
        self.assertEqual(dav("MOVE", "/dav/file", Destination="/z1/dav/file").status, 204)
        self.assertEqual(dav("GET", "/z1/dav/file").body, b"/dav")
        self.assertEqual([dav("MKCOL", "/fixed/dav").status, dav("PUT", "/dav/old", "old").status], [201, 201])
        self.assertEqual(dav("MOVE", "/fixed/dav", Destination="/dav").status, 502)
        self.assertEqual(dav("GET", "/dav/old").body, b"old")
        self.assertEqual([dav("MOVE", "/beside/dav", Destination="/dav").status, dav("GET", "/dav/old").status], [204, 404])
        self.assertEqual(dav("COPY", "/dav", Destination="/z1/dav").status, 204)
        self.assertEqual(dav("GET", "/z1/dav/file").body, b"/beside/dav")
        self.assertEqual([dav("PUT", path, path).status for path in ("/file", "/fixed/file")], [201, 201])
        self.assertEqual(dav("MOVE", "/file", Destination="/fixed/file").status, 204)
        self.assertEqual([dav("GET", "/fixed/file").body, dav("GET", "/file").status], [b"/file", 404])
        self.assertEqual([dav("MOVE", "/beside", Destination="/dav/junction").status, dav("DELETE", "/dav").status], [201, 204])


if __name__ == "__main__":
    unittest.main()
