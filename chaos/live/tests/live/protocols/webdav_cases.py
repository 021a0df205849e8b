"""Drives WebDAV servers with single requests. `webdav.rs` starts them."""

import base64
import fcntl
import http.client
import os
import signal
import struct
import subprocess
import unittest
from pathlib import Path
from urllib.parse import quote, unquote, urlsplit
from xml.etree import ElementTree

from support import LOGIN, MIB, MOUNT, URLS, answer_to, at_once, content, keys_of, send, wait_for, write_until_enough

HERE, THERE = URLS[0], URLS[-1]
LOCK = (
    '<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype>'
    "<owner><href>somebody</href></owner></lockinfo>"
)


def basic(login):
    return "Basic " + base64.b64encode(":".join(login).encode()).decode()


def ask(method, path, body=None, url=HERE, login=LOGIN, **headers):
    connection = http.client.HTTPConnection(urlsplit(url).netloc, timeout=120)
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    try:
        connection.request(method, quote(path), body, {"Authorization": basic(login), **headers})
        response = connection.getresponse()
        response.body = response.read()
    finally:
        connection.close()
    return response


def status(*arguments, **more):
    return ask(*arguments, **more).status


def names(path, **more):
    listing = ElementTree.fromstring(ask("PROPFIND", path, Depth="1", **more).body)
    return sorted(unquote(response.findtext("{DAV:}href")) for response in listing)[1:]


def found(path, element, asked=None, **more):
    body = asked and f'<propfind xmlns="DAV:"><prop><{asked}/></prop></propfind>'
    return ElementTree.fromstring(ask("PROPFIND", path, body, Depth="0", **more).body).findtext(f".//{element}")


def update(properties):
    return f'<D:propertyupdate xmlns:D="DAV:"><D:set><D:prop>{properties}</D:prop></D:set></D:propertyupdate>'


def begin_put(path, more, data):
    head = f"PUT {path} HTTP/1.1\r\nHost: test\r\nAuthorization: {basic(LOGIN)}\r\nConnection: close\r\n{more}\r\n\r\n"
    return send(HERE, head.encode() + data)


def can_flock(path):
    with open(path) as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        fcntl.flock(file, fcntl.LOCK_UN)
    return True


class Share(unittest.TestCase):
    def test_a_file_keeps_its_properties_and_its_mode(self):
        data = content("kept", 3 * MIB)
        self.assertEqual(status("PUT", "/kept", b"old"), 201)
        (MOUNT / "kept").chmod(0o600)
        self.assertEqual(status("PROPPATCH", "/kept", update('<colour xmlns="urn:a">red</colour>')), 207)
        # Only an open is sure to see another client's change.
        with open(MOUNT / "kept") as file:
            self.assertIn(b">red<", os.getxattr(file.fileno(), "user.webdav.{urn:a}colour"))
        self.assertEqual(status("PUT", "/kept", data, THERE), 204)
        self.assertEqual(status("PUT", "/kept", b"new", Content_Range="bytes 5-7/*"), 204)
        self.assertEqual(ask("GET", "/kept", Range="bytes=3-9").body, data[3:5] + b"new" + data[8:10])
        wait_for("the new file", lambda: (MOUNT / "kept").stat().st_size == len(data))
        self.assertEqual((MOUNT / "kept").stat().st_mode & 0o777, 0o600)
        self.assertEqual(status("COPY", "/kept", Destination="/copy"), 201)
        self.assertEqual(status("MOVE", "/copy", Destination=THERE + "/kept", url=THERE), 204)
        self.assertEqual(found("/kept", "{urn:a}colour", url=THERE), "red")
        self.assertTrue(ask("GET", "/kept", url=THERE).body == data[:5] + b"new" + data[8:])

    def test_law_36_an_overwritten_file_keeps_its_access_and_no_privilege(self):
        path = MOUNT / "guarded"
        path.write_bytes(b"old")
        os.chown(path, 1000, 1001)
        rules = [(1, 6, -1), (2, 4, 1002), (4, 0, -1), (16, 4, -1), (32, 0, -1)]
        acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *rule) for rule in rules)
        os.setxattr(path, "system.posix_acl_access", acl)
        for data, headers in [(b"new", {}), (b"N", {"Content_Range": "bytes 0-0/*"})]:
            path.chmod(0o6640)
            os.setxattr(path, "security.capability", struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0))
            self.assertEqual(status("PUT", "/guarded", data, **headers), 204)
            with path.open("rb") as file:
                found = os.fstat(file.fileno())
                self.assertEqual((file.read(1), found.st_mode & 0o7777, found.st_uid, found.st_gid), (data[:1], 0o640, 1000, 1001))
                self.assertEqual(os.getxattr(file.fileno(), "system.posix_acl_access"), acl)
                self.assertNotIn("security.capability", os.listxattr(file.fileno()))

    def test_law_36_what_is_moved_or_copied_onto_a_private_entry_becomes_private(self):
        def access(name):
            found = (MOUNT / name).stat()
            return found.st_mode & 0o777, found.st_uid

        (MOUNT / "saved/public").mkdir(parents=True)
        (MOUNT / "saved/closed").mkdir(0o700)
        for name in ["doc", "new", "linked"]:
            (MOUNT / "saved" / name).write_text(name)
        os.link(MOUNT / "saved/linked", MOUNT / "saved/link")
        (MOUNT / "saved/doc").chmod(0o600)
        for name in ["doc", "closed"]:
            os.chown(MOUNT / "saved" / name, 1000, 1000)
        for verb, source, name, mode in [
            ("MOVE", "new", "doc", 0o600),
            ("MOVE", "linked", "doc", 0o600),
            ("COPY", "public/", "closed/", 0o700),
            ("MOVE", "public/", "closed/", 0o700),
        ]:
            path = MOUNT / "saved" / name
            before = path.stat().st_ino
            self.assertEqual(status(verb, f"/saved/{source}", Destination=f"/saved/{name}"), 204)
            wait_for("the new entry", lambda path=path, before=before: path.exists() and path.stat().st_ino != before)
            wait_for("its access", lambda name=name, mode=mode: access(f"saved/{name}") == (mode, 1000))
        self.assertEqual(((MOUNT / "saved/doc").read_text(), access("saved/link")), ("linked", (0o644, 0)))
        (MOUNT / "saved/doc").chmod(0o4700)
        subprocess.run(["chattr", "+i", MOUNT / "saved/link"], check=True)
        self.assertGreaterEqual(status("MOVE", "/saved/doc", Destination="/saved/link"), 400)
        with open(MOUNT / "saved/doc") as file:
            self.assertEqual(os.fstat(file.fileno()).st_mode & 0o7777, 0o4700)

    def test_law_36_the_copy_of_a_private_directory_is_private(self):
        (MOUNT / "private/open").mkdir(parents=True)
        (MOUNT / "private").chmod(0o700)
        (MOUNT / "private/open").chmod(0o755)
        self.assertEqual(status("COPY", "/private/", Destination="/twin/"), 201)
        self.assertEqual([(MOUNT / name).stat().st_mode & 0o777 for name in ["twin", "twin/open"]], [0o700, 0o755])

    def test_one_of_many_gets_a_lock_and_one_a_conditional_write(self):
        for path in [f"/race{number}" for number in range(3)]:
            etag = ask("PUT", path, b"0").headers["ETag"]
            writes = at_once(lambda url, path=path, etag=etag: status("PUT", path, b"1", url, If_Match=etag), [HERE, THERE] * 3)
            self.assertEqual(sorted(writes), [204] + [412] * 5)
            locks = at_once(lambda url, path=path: status("LOCK", path, LOCK, url), [HERE, THERE] * 2)
            self.assertEqual(sorted(locks), [200] + [423] * 3)

    def test_a_conditional_write_excludes_a_conditional_delete_copy_or_move(self):
        for method in ["DELETE", "COPY", "MOVE"] * 2:
            status("PUT", "/rival", b"rival")
            etag = ask("PUT", "/contested", b"old").headers["ETag"]
            onto = {"Destination": "/contested", "If": f"<{HERE}/contested> ([{etag}])"}
            path, headers = ("/contested", {"If_Match": etag}) if method == "DELETE" else ("/rival", onto)
            requests = [(("PUT", "/contested", b"new"), {"If_Match": etag}), ((method, path), headers)]
            answers = at_once(lambda request: status(*request[0], **request[1]), requests)
            self.assertEqual(sorted(answers), [204, 412], method)

    def test_a_lock_holds_at_the_other_server_for_other_tokens_and_for_mounts(self):
        path, team = MOUNT / "team/report", keys_of("team")
        path.write_bytes(b"draft")
        with open(path) as held:
            fcntl.flock(held, fcntl.LOCK_EX)
            self.assertEqual(status("LOCK", "/team/report", LOCK), 423)
        token = ask("LOCK", "/report", LOCK, login=team).headers["Lock-Token"]
        self.assertFalse(can_flock(path))
        self.assertEqual(found("/team/report", "{DAV:}owner/{DAV:}href", url=THERE), "somebody")
        self.assertEqual(found("/report", "{DAV:}lockroot/{DAV:}href", url=THERE, login=team), "/report")
        self.assertEqual(status("PUT", "/team/report", b"", THERE, If=f"({token})"), 423, "the token is another user's")
        self.assertEqual([status("DELETE", "/team", url=THERE), status("UNLOCK", "/team/report", Lock_Token=token)], [423, 409])
        self.assertEqual(status("PUT", "/report", b"final", THERE, team, If=f"({token})"), 204)
        wait_for("the flock to follow", lambda: path.read_bytes() == b"final" and not can_flock(path))
        self.assertEqual(status("LOCK", "/report", None, THERE, team, If=f"({token})"), 200)
        self.assertEqual(status("UNLOCK", "/report", None, THERE, team, Lock_Token=token), 204)
        wait_for("the flock to end", lambda: can_flock(path))
        self.assertEqual(status("LOCK", "/team/report", LOCK, THERE, Timeout="Second-1"), 200)
        wait_for("the lock to end", lambda: status("PUT", "/team/report", b"") == 204)

    def test_what_windows_sends_to_copy_a_file(self):
        agent = {"User_Agent": "Microsoft-WebDAV-MiniRedir/10.0.19045"}
        options = ask("OPTIONS", "/", **agent).headers
        self.assertEqual((options["DAV"][:3], options["MS-Author-Via"]), ("1,2", "DAV"))
        self.assertEqual([status("PROPFIND", "/win.txt", Depth="0", **agent), status("PUT", "/win.txt", b"", **agent)], [404, 201])
        token = ask("LOCK", "/win.txt", LOCK, Timeout="Second-3600", **agent).headers["Lock-Token"]
        self.assertEqual(status("PUT", "/win.txt", b"text", If=f"({token})", **agent), 204)
        time = '<Z:Win32LastModifiedTime xmlns:Z="urn:schemas-microsoft-com:">Sun, 09 Sep 2001 01:46:40 GMT</Z:Win32LastModifiedTime>'
        self.assertEqual(status("PROPPATCH", "/win.txt", update(time), If=f"({token})", **agent), 207)
        self.assertEqual(status("UNLOCK", "/win.txt", Lock_Token=token, **agent), 204)
        self.assertEqual((MOUNT / "win.txt").stat().st_mtime, 1_000_000_000)

    def test_what_macos_sends_to_copy_a_file(self):
        self.assertEqual(status("LOCK", "/._mac", LOCK), 201)
        chunked = "Transfer-Encoding: chunked\r\nX-Expected-Entity-Length: 4"
        self.assertIn(b" 201 ", answer_to(begin_put("/mac", chunked, b"4\r\ntext\r\n0\r\n\r\n")))
        self.assertIn(b" 400 ", answer_to(begin_put("/mac", chunked, b"2\r\nno\r\n0\r\n\r\n")))
        self.assertEqual(((MOUNT / "mac").read_bytes(), (MOUNT / "._mac").read_bytes()), (b"text", b""))
        free = found("/", "{DAV:}quota-available-bytes", "quota-available-bytes", login=keys_of("team"))
        self.assertTrue(MIB // 2 < int(free) <= MIB, free)

    def test_names_stay_text(self):
        name = "<img src=x onerror='a(\"&\")'>.html"
        self.assertEqual([status("MKCOL", "/text"), status("PUT", f"/text/{name}", b"<script></script>")], [201, 201])
        (MOUNT / "text/link").symlink_to("/etc/passwd")
        self.assertEqual(names("/text"), [f"/text/{name}"])
        page = ask("GET", "/text/").body
        self.assertTrue(b"&lt;img" in page and b"<img" not in page, page)
        self.assertEqual(ask("GET", f"/text/{name}").headers["Content-Security-Policy"], "sandbox")
        self.assertEqual([status("GET", "/text/link"), status("DELETE", "/text/"), status("GET", "/text/")], [404, 204, 404])

    def test_logins_have_the_rights_of_their_tokens(self):
        team, reader = keys_of("team"), keys_of("reader")
        (MOUNT / "secret").write_bytes(b"secret")
        (MOUNT / "team/up").symlink_to("..")
        self.assertEqual([status("GET", path, login=team) for path in ["/secret", "/../secret", "/up/secret"]], [404, 400, 404])
        self.assertEqual([status(method, "/secret", login=reader) for method in ["GET", "PUT", "DELETE"]], [200, 403, 403])
        self.assertEqual(status("GET", "/secret", login=(LOGIN[0], "wrong")), 401)
        self.assertEqual([status("PUT", "/big", bytes(2 * MIB), login=team), status("GET", "/team/big")], [507, 404])
        self.assertEqual(status("PUT", "/.farshore-locks", b""), 403)

    def test_bad_requests_change_nothing(self):
        self.assertEqual([status("MKCOL", "/safe"), status("PUT", "/safe/file", b"old")], [201, 201])
        self.assertEqual([status("PROPFIND", "/", "<a>" * 20_000), status("PROPFIND", "/", " " * 70_000)], [400, 413])
        self.assertEqual([status("MOVE", "/safe/file", Destination="/safe"), status("DELETE", "/")], [403, 403])
        self.assertEqual(status("PUT", "/safe", b"file"), 405)
        begin_put("/safe/file", "Content-Length: 100", b"some").close()
        self.assertEqual(ask("GET", "/safe/file").body, b"old")


class Killed(unittest.TestCase):
    def test_the_old_file_and_its_lock_stay(self):
        self.assertEqual(status("PUT", "/victim", b"old"), 201)
        token = ask("LOCK", "/victim", LOCK).headers["Lock-Token"]
        with begin_put("/victim", f"If: ({token})\r\nContent-Length: {40 * MIB}", bytes(30 * MIB)):
            os.kill(int(os.environ["PID"]), signal.SIGKILL)
        self.assertEqual((ask("GET", "/victim", url=THERE).body, status("PUT", "/victim", b"", THERE)), (b"old", 423))
        self.assertEqual(status("PUT", "/victim", b"new", THERE, If=f"({token})"), 204)


class Load(unittest.TestCase):
    def test_what_was_acknowledged_is_there_and_all_else_is_whole(self):
        def put(url, name, data):
            try:
                return status("PUT", f"/{name}", data, url) == 201
            except (OSError, http.client.HTTPException):
                return False

        acknowledged = write_until_enough(put)
        present = [name[1:] for name in names("/", url=THERE)]
        self.assertEqual(set(acknowledged) - set(present), set())
        self.assertEqual([name for name in present if ask("GET", f"/{name}", url=URLS[1]).body != content(name)], [])


class BeforeTheLoss(unittest.TestCase):
    def test_a_file_gets_a_property_and_a_lock(self):
        team = keys_of("team")
        self.assertEqual(status("PUT", "/report", content("report", 2 * MIB), login=team), 201)
        self.assertEqual(status("PROPPATCH", "/report", update('<colour xmlns="urn:a">red</colour>'), login=team), 207)
        Path("lock").write_text(ask("LOCK", "/report", LOCK, login=team, Timeout="Second-600").headers["Lock-Token"])


class AfterTheLoss(unittest.TestCase):
    def test_the_same_server_keeps_the_lock_for_its_holder(self):
        team, token = keys_of("team"), Path("lock").read_text()
        self.assertTrue(ask("GET", "/report").body == content("report", 2 * MIB))
        self.assertEqual(status("PUT", "/report", b"no"), 423)
        self.assertEqual(status("PUT", "/report", b"new", login=team, If=f"({token})"), 204)
        self.assertEqual(status("UNLOCK", "/report", login=team, Lock_Token=token), 204)
        self.assertEqual((status("PUT", "/report", b"free"), found("/report", "{urn:a}colour")), (204, "red"))
        self.assertEqual(status("LOCK", "/report", LOCK), 200)


class Restored(unittest.TestCase):
    def test_it_has_the_earlier_file(self):
        self.assertTrue(ask("GET", "/report").body == content("report", 2 * MIB))
        self.assertEqual((found("/report", "{urn:a}colour"), status("PUT", "/other", b"new")), ("red", 201))


if __name__ == "__main__":
    unittest.main()
