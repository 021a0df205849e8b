"""Who may use what through a gateway and a WebDAV server. `users.rs` starts one of each, in that order, with the umask 027."""

import http.client
import os
import subprocess
import unittest
from urllib.parse import urlsplit

import webdav_cases
from s3_cases import B, code, connect, get, listed, s3
from s3_web_cases import fetch, post, upload
from support import LOGIN, MOUNT, URLS, keys_of, wait_for


def shell(line):
    subprocess.run(["sh", "-ec", f"umask 022; {line}"], cwd=MOUNT, check=True)


def assert_access(wanted):
    """The mount may show what it has cached for a second."""

    def access(name):
        found = os.stat(MOUNT / name)
        return f"{found.st_mode & 0o7777:o} {found.st_uid}:{found.st_gid}"

    wait_for("the files", lambda: all((MOUNT / name).exists() for name in wanted))
    try:
        wait_for("their access", lambda: {name: access(name) for name in wanted} == wanted, 10)
    except AssertionError:
        raise AssertionError({name: access(name) for name in wanted if access(name) != wanted[name]}) from None


def dav(login, method, path, body=None, **more):
    return webdav_cases.status(method, path, body, url=URLS[1], login=login, **more)


class Modes(unittest.TestCase):
    def test_the_umask_applies_unless_a_default_acl_does(self):
        shell("mkdir acl; setfacl -d -m u:7:rwx,o:rx acl")
        for key in ["s3/file", "acl/file"]:
            s3.put_object(**B, Key=key)
        s3.complete_multipart_upload(**upload(s3, "s3/parts", [b"a"]))
        self.assertEqual([dav(LOGIN, "MKCOL", "/dav"), dav(LOGIN, "PUT", "/dav/file", b"a")], [201, 201])
        files = dict.fromkeys(["s3/file", "s3/parts", "dav/file"], "640 0:0")
        assert_access({**files, "s3": "750 0:0", "dav": "750 0:0", "acl/file": "644 0:0"})

    def test_a_private_object_is_for_its_owner_alone(self):
        shell("mkdir private; cd private; echo >open; echo >old; chown 5:6 old; setfacl -m u:7:r old; mkdir there; setfacl -m u:7:rx there")
        private = {**B, "ACL": "private"}
        for key in ["put", "old", "directory/", "there/", "above/file"]:
            s3.put_object(**private, Key=f"private/{key}")
        s3.copy_object(**private, Key="private/copy", CopySource="demo/private/open")
        where = {**B, "Key": "private/parts", "UploadId": s3.create_multipart_upload(**private, Key="private/parts")["UploadId"]}
        s3.complete_multipart_upload(**where, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": s3.upload_part(**where, PartNumber=1)["ETag"]}]})
        self.assertEqual(post(s3.generate_presigned_post("demo", "private/form", {"acl": "private"}, [{"acl": "private"}]), b"a")[0], 204)
        self.assertEqual(fetch("PUT", presigned("private/url", "x-amz-acl=private"), b"a")[0], 200)
        files = {f"private/{name}": "600 0:0" for name in ["put", "copy", "parts", "form", "url", "above/file"]}
        assert_access({**files, "private/old": "600 5:6", "private/directory": "700 0:0", "private/above": "750 0:0"})
        s3.put_object(**B, Key="private/above/open")
        for key, source in [("twin/", "directory/"), ("flat", "directory/"), ("wide/", "above/open")]:
            s3.copy_object(**B, Key=f"private/{key}", CopySource=f"demo/private/{source}")
        assert_access({"private/there": "700 0:0", "private/twin": "700 0:0", "private/flat": "600 0:0", "private/wide": "750 0:0"})
        for name in ["old", "there"]:
            self.assertNotIn("system.posix_acl_access", os.listxattr(MOUNT / "private" / name))

    def test_what_a_presigned_query_asks_for_is_done_or_refused(self):
        s3.put_object(**B, Key="query/source", Body=b"source")
        for query, status in [
            ("x-amz-object-lock-legal-hold=ON", 501),
            ("x-amz-server-side-encryption=aws%3Akms", 501),
            ("X-Amz-Acl=public-read", 501),
            ("x-amz-checksum-crc32=AAAAAQ%3D%3D", 400),
        ]:
            self.assertEqual((fetch("PUT", presigned("query/file", query), b"a")[0], code(s3.head_object, Key="query/file")), (status, "404"), query)
        # Amazon's SDK for JavaScript signs the checksum of an empty body.
        usual = "x-amz-sdk-checksum-algorithm=CRC32&x-amz-checksum-crc32=AAAAAA%3D%3D&x-id=PutObject"
        self.assertEqual((fetch("PUT", presigned("query/file", usual), b"a")[0], get("query/file")), (200, b"a"))
        self.assertEqual((fetch("PUT", presigned("query/file", "x-amz-copy-source=demo/query/source"), b"")[0], get("query/file")), (200, b"source"))

    def test_the_entries_of_an_overwritten_collection_hand_on_their_access(self):
        for method in ["COPY", "MOVE"]:
            shell(
                f"""mkdir {method}; cd {method}; mkdir -p new/inner old/inner
                for top in new old; do for file in file linked inner/file; do echo $top >$top/$file; done; done
                ln new/linked link; echo >new/added; chown -R 5:6 old; chmod 600 old/file old/linked; chmod 710 old/inner
                chmod 600 old/inner/file; setfacl -m u:7:r old/inner/file"""
            )
            self.assertEqual(dav(LOGIN, method, f"/{method}/new/", Destination=f"/{method}/old/"), 204)
            wait_for("the new collection", (MOUNT / method / "old/added").exists)
            wanted = {"": "755", "file": "600", "linked": "600", "inner": "710", "inner/file": "640"}
            assert_access({f"{method}/link": "644 0:0", **{f"{method}/old/{name}": f"{mode} 5:6" for name, mode in wanted.items()}})
            self.assertEqual({get(f"{method}/old/{name}") for name in ["file", "linked", "inner/file"]}, {b"new\n"})
            self.assertIn("system.posix_acl_access", os.listxattr(MOUNT / method / "old/inner/file"))

    def test_the_directories_of_the_servers_are_closed_whoever_has_made_them(self):
        shell("mkdir -m 777 .farshore-locks; chown 5 .farshore-locks")
        self.assertEqual(dav(LOGIN, "LOCK", "/locked", webdav_cases.LOCK), 201)
        assert_access({".farshore-locks": "700 0:0"})


def presigned(key, query):
    """The URL of a PUT whose headers were moved into its query before it was signed."""
    client = connect()

    def add(request, **_):
        request.url += f"?{query}"

    client.meta.events.register("before-sign.s3.PutObject", add)
    return client.generate_presigned_url("put_object", {**B, "Key": key})


class Users(unittest.TestCase):
    """Ada is 1001:100, and Bob is 1002:200 with the further group 300. Ada's token is for the address 127.0.0.1."""

    def tree(self, top):
        shell(
            f"""mkdir -m 711 {top}; cd {top}; mkdir -m 777 all; mkdir -m 1777 sticky; mkdir -m 700 ada; mkdir bob all/closed
            for file in ada/file all/open all/secret all/team all/acl all/writable all/closed/file sticky/file; do echo ada >$file; done
            chown -R 1001:100 ada all/* sticky/file; chown 1002 bob; chgrp 300 all/team
            chmod 600 all/secret all/acl; chmod 640 all/team; chmod 666 all/writable sticky/file; chmod 700 all/closed; setfacl -m u:1002:r all/acl"""
        )

    def test_keys_hold_only_in_the_networks_of_their_token(self):
        def status_from(address, url, headers):
            url = urlsplit(url)
            connection = http.client.HTTPConnection(url.netloc, timeout=120, source_address=(address, 0))
            try:
                connection.request("GET", f"{url.path}?{url.query}", headers=headers)
                return connection.getresponse().status
            finally:
                connection.close()

        shell("echo >near")
        for name, elsewhere in [("ada", 403), ("bob", 200)]:
            signed = connect(keys=keys_of(name)).generate_presigned_url("get_object", {**B, "Key": "near"})
            for request in [(signed, {}), (f"{URLS[1]}/near", {"Authorization": webdav_cases.basic(keys_of(name))})]:
                self.assertEqual([status_from(address, *request) for address in ["127.0.0.2", "127.0.0.1"]], [elsewhere, 200], name)

    def test_webdav_replaces_entries_of_a_collection_only_as_it_would_replace_each(self):
        shell(
            """mkdir onto; cd onto; mkdir own mixed; echo bob >own/file; echo ada >mixed/file; echo bob >own/first
            chown -R 1002:200 .; chown 1001:100 mixed/file; chmod 600 mixed/file"""
        )
        for method in ["COPY", "MOVE"]:
            for source, destination in [("own", "mixed"), ("mixed", "own")]:
                self.assertEqual(dav(keys_of("bob"), method, f"/onto/{source}/", Destination=f"/onto/{destination}/"), 403)
        self.assertEqual([get(f"onto/{name}") for name in ["own/first", "own/file", "mixed/file"]], [b"bob\n", b"bob\n", b"ada\n"])

    def test_s3(self):
        self.tree("s")
        ada, bob = (connect(keys=keys_of(name)) for name in ["ada", "bob"])
        md5 = ada.put_object(**B, Key="s/all/secret", Body=b"ada\n")["ETag"]
        self.assertEqual([get(f"s/all/{name}", bob) for name in ["open", "team", "acl"]] + [get("s/ada/file", ada), get("s/ada/file")], [b"ada\n"] * 5)
        for call, key, more in [
            (bob.get_object, "all/secret", {}),
            (bob.get_object, "ada/file", {}),
            (bob.get_object, "ada/missing", {}),
            (bob.get_object_tagging, "all/secret", {}),
            (bob.copy_object, "bob/copy", {"CopySource": "demo/s/all/secret"}),
            (bob.put_object, "new", {}),
            (bob.put_object, "new/below", {}),
            (bob.put_object, "new/", {}),
            (bob.put_object, "all/closed/", {}),
            (bob.put_object, "ada/new", {}),
            (bob.put_object, "all/open", {}),
            (bob.put_object, "all/writable", {"ACL": "private"}),
            (bob.put_object, "all/", {"ACL": "private"}),
            (bob.put_object, "sticky/file", {}),
            (bob.create_multipart_upload, "all/open", {}),
            (bob.create_multipart_upload, "new", {}),
            (bob.put_object_tagging, "all/open", {"Tagging": {"TagSet": []}}),
            (bob.delete_object, "sticky/file", {}),
            (bob.delete_object, "ada/file", {}),
            (bob.delete_object, "all/closed/", {}),
            (bob.delete_object, "bob/", {}),
        ]:
            self.assertEqual(code(call, Key=f"s/{key}", **more), "AccessDenied", (call.__name__, key))
        self.assertEqual(code(bob.head_object, Key="s/all/secret"), "403")

        for prefix, more in [("s/", {"Delimiter": "/"}), ("s/ada/", {}), ("s/all/", {}), ("s/all/closed/f", {})]:
            self.assertEqual(code(bob.list_objects_v2, Prefix=prefix, **more), "AccessDenied", prefix)
        self.assertEqual(listed(ada, Prefix="s/ada/"), ["s/ada/file"])
        self.assertIn("s/all/closed/", listed(bob, Prefix="s/all/", Delimiter="/"))
        self.assertEqual([client.list_objects_v2(**B, Prefix="s/all/secret")["Contents"][0]["ETag"] == md5 for client in [ada, bob]], [True, False])

        begun = upload(bob, "s/bob/parts", [b"bob"])
        self.assertEqual((code(ada.complete_multipart_upload, **begun), ada.list_multipart_uploads(**B).get("Uploads")), ("NoSuchUpload", None))
        bob.complete_multipart_upload(**begun)
        for key in ["bob/new/file", "all/writable"]:
            bob.put_object(**B, Key=f"s/{key}", Body=b"bob")
        made = {"s/bob/parts": "640 1002:200", "s/bob/new": "750 1002:200", "s/bob/new/file": "640 1002:200"}
        assert_access({**made, "s/all/writable": "666 1001:100", "s/all/open": "644 1001:100"})
        for key in ["bob/new/file", "all/secret"]:
            bob.delete_object(**B, Key=f"s/{key}")
        self.assertEqual((listed(bob, Prefix="s/bob/", Delimiter="/"), get("s/all/open")), (["s/bob/parts"], b"ada\n"))

    def test_webdav(self):
        self.tree("w")
        ada, bob = keys_of("ada"), keys_of("bob")
        colour = webdav_cases.update('<colour xmlns="urn:a">red</colour>')
        self.assertEqual([dav(bob, "MKCOL", "/w/bob/kept"), dav(bob, "PUT", "/w/bob/kept/file", b"bob")], [201, 201])
        self.assertEqual([dav(bob, "GET", f"/w/all/{name}") for name in ["open", "team", "acl"]] + [dav(ada, "GET", "/w/ada/file")], [200] * 4)
        for method, path, body, to in [
            ("GET", "all/secret", None, None),
            ("GET", "ada/file", None, None),
            ("GET", "all/closed/", None, None),
            ("PROPFIND", "", None, None),
            ("PROPFIND", "ada/missing", None, None),
            ("PUT", "new", b"bob", None),
            ("PUT", "all/open", b"bob", None),
            ("PUT", "sticky/file", b"bob", None),
            ("MKCOL", "new", None, None),
            ("PROPPATCH", "all/open", colour, None),
            ("LOCK", "all/open", webdav_cases.LOCK, None),
            ("LOCK", "new", webdav_cases.LOCK, None),
            ("DELETE", "sticky/file", None, None),
            ("DELETE", "all/closed/", None, None),
            ("DELETE", "bob/", None, None),
            ("COPY", "all/secret", None, "bob/copy"),
            ("COPY", "all/closed/", None, "bob/kept/"),
            ("COPY", "bob/kept/file", None, "all/open"),
            ("MOVE", "sticky/file", None, "bob/moved"),
            ("MOVE", "all/secret", None, "bob/kept/file"),
            ("MOVE", "all/closed/", None, "bob/kept/"),
            ("MOVE", "bob/kept/file", None, "all/open"),
            ("MOVE", "bob/kept/file", None, "new"),
        ]:
            self.assertEqual(dav(bob, method, f"/w/{path}", body, **({"Destination": f"/w/{to}"} if to else {})), 403, (method, path, to))
        self.assertEqual([get("w/bob/kept/file"), get("w/all/open")], [b"bob", b"ada\n"])

        self.assertEqual(dav(ada, "PROPPATCH", "/w/all/secret", colour), 207)
        listings = [webdav_cases.ask("PROPFIND", "/w/all/", url=URLS[1], login=login, Depth="1").body for login in [ada, bob]]
        self.assertEqual([(b"secret" in listing, b">red<" in listing) for listing in listings], [(True, True), (True, False)])
        self.assertEqual(dav(bob, "COPY", "/w/bob/kept/", Destination="/w/bob/twin/"), 201)
        self.assertEqual(dav(bob, "MOVE", "/w/bob/kept/file", Destination="/w/all/writable"), 204)
        self.assertEqual([dav(bob, "DELETE", "/w/bob/kept/"), dav(bob, "LOCK", "/w/bob/twin/file", webdav_cases.LOCK)], [204, 200])
        assert_access({"w/bob/twin": "750 1002:200", "w/bob/twin/file": "640 1002:200", "w/all/writable": "666 1001:100"})


if __name__ == "__main__":
    unittest.main()
