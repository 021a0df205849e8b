"""Runs moto, which imitates Amazon's S3, as `process.rs` describes.

Writes the certificates of an authority of its own and files of keys into the directory that it is given, and one line of JSON to its standard output:
the addresses of its servers. All servers have the same buckets, `shore` and `far`. One of them looks at signatures and rights.
"""

import base64
import datetime
import io
import ipaddress
import json
import os
import re
import shutil
import ssl
import sys
import threading
import time

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from moto import settings
from moto.backends import get_backend
from moto.core import DEFAULT_ACCOUNT_ID
from moto.moto_server.werkzeug_app import DomainDispatcherApplication, create_backend_app
from werkzeug.serving import WSGIRequestHandler, make_server

MOTO = DomainDispatcherApplication(create_backend_app)
# moto looks at the condition of a write, and then writes. Without a lock, others could write in between.
ONE_AT_A_TIME = threading.Lock()


class Quiet(WSGIRequestHandler):
    def log_request(self, *_):
        pass


def app(is_strict):
    def answer(environ, start_response):
        length = int(environ.get("CONTENT_LENGTH") or 0)
        environ["wsgi.input"] = io.BytesIO(environ["wsgi.input"].read(length))
        with ONE_AT_A_TIME:
            settings.INITIAL_NO_AUTH_ACTION_COUNT = 0 if is_strict else float("inf")
            body = list(MOTO(environ, start_response))
        if "uploadId=" not in environ["QUERY_STRING"]:
            return body
        # moto misnames these elements, which Amazon's SDK for Rust refuses. The spaces keep the length.
        return [re.sub(rb"(CompleteMultipartUpload|ListParts)Response", rb"\1Result  ", piece) for piece in body]

    return answer


def crc32c(data):
    """The checksum as S3 spells it. Without a further package, moto would compute a CRC-32 instead."""
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return base64.b64encode((crc ^ 0xFFFFFFFF).to_bytes(4, "big")).decode()


def copying(moto):
    """Adds the condition and the CRC-32C of a copy, which moto lacks. Below some prefixes, the server has the fault that they name."""
    s3, refused = get_backend("s3")[DEFAULT_ACCOUNT_ID]["aws"], set()

    def answer(environ, start_response):
        def refuse(status, code):
            start_response(f"{status} {code}", [])
            return [f"<Error><Code>{code}</Code></Error>".encode()]

        if environ["REQUEST_METHOD"] != "PUT":
            return moto(environ, start_response)
        _, bucket, name = environ["PATH_INFO"].split("/", 2)
        prefix, source = name.split("/")[0], environ.get("HTTP_X_AMZ_COPY_SOURCE")
        checksum = environ.get("HTTP_X_AMZ_CHECKSUM_CRC32C")
        if source and "/chunks/" in name and prefix in {"refusing_once", "silent"} - refused:
            refused.add(prefix)
            time.sleep(60 if prefix == "silent" else 0)
            return refuse(403, "AccessDenied")
        before = s3.get_object(bucket, name)
        if source and before and environ.get("HTTP_IF_NONE_MATCH") == "*" and prefix != "replacing":
            return refuse(412, "PreconditionFailed")
        body = moto(environ, start_response)
        stored = s3.get_object(bucket, name)
        if stored is not before:
            if source:
                computes = prefix != "echoing" and environ.get("HTTP_X_AMZ_CHECKSUM_ALGORITHM") == "CRC32C"
                checksum = crc32c(stored.value) if computes else s3.get_object(*source.split("/", 1)).checksum_value
            stored.checksum_algorithm, stored.checksum_value = checksum and "CRC32C", checksum
        return body

    return answer


def serve(is_strict=False, tls=None, wrap=lambda moto: moto):
    """Starts a server, and returns its address."""
    server = make_server("127.0.0.1", 0, wrap(app(is_strict)), threaded=True, request_handler=Quiet, ssl_context=tls)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"127.0.0.1:{server.server_port}"


def authority(directory, name):
    """Makes an authority and a certificate of it for 127.0.0.1, and returns what a server needs."""

    def subject(text):
        return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, text)])

    now = datetime.datetime.now(datetime.timezone.utc)
    ca_key, key = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())

    def certificate(of, public, is_ca):
        builder = x509.CertificateBuilder().subject_name(subject(of)).issuer_name(subject(name)).public_key(public)
        builder = builder.serial_number(x509.random_serial_number())
        builder = builder.not_valid_before(now - datetime.timedelta(days=1)).not_valid_after(now + datetime.timedelta(days=1))
        builder = builder.add_extension(x509.BasicConstraints(ca=is_ca, path_length=None), critical=True)
        address = x509.IPAddress(ipaddress.ip_address("127.0.0.1"))
        builder = builder.add_extension(x509.SubjectAlternativeName([address]), critical=False)
        return builder.sign(ca_key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)

    plain = (serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    parts = {
        f"{name}.pem": certificate(name, ca_key.public_key(), True),
        f"{name}-server.pem": certificate("server", key.public_key(), False),
        f"{name}-server.key": key.private_bytes(serialization.Encoding.PEM, *plain),
    }
    for file, content in parts.items():
        with open(os.path.join(directory, file), "wb") as out:
            out.write(content)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(os.path.join(directory, f"{name}-server.pem"), os.path.join(directory, f"{name}-server.key"))
    return context


def user(directory, name, *statements):
    """Makes a user with these rights, and writes its keys."""
    iam = get_backend("iam")[DEFAULT_ACCOUNT_ID]["aws"]
    iam.create_user("us-east-1", name)
    statements = [{"Effect": effect, "Action": action, "Resource": "*"} for effect, action in statements]
    iam.put_user_policy(name, "rights", json.dumps({"Version": "2012-10-17", "Statement": statements}))
    key = iam.create_access_key(name)
    for file, secret in [(name, key.secret_access_key), ("wrong", "canary")]:
        with open(os.path.join(directory, f"{file}.keys"), "w") as out:
            out.write(f"access_key={key.access_key_id}\nsecret_key={secret}\n")


def main(directory):
    authority(directory, "other")
    s3 = get_backend("s3")[DEFAULT_ACCOUNT_ID]["aws"]
    s3.create_bucket("shore", "us-east-1")
    s3.create_bucket("far", "us-east-1")
    user(directory, "no_listing", ("Allow", "s3:*"), ("Deny", "s3:ListBucket"))
    user(directory, "owner", ("Allow", "s3:*"))
    told = {
        "main": serve(),
        "https": serve(tls=authority(directory, "own")),
        "strict": serve(is_strict=True),
        "copying": serve(wrap=copying),
        "copying_too": serve(wrap=copying),
    }
    print(json.dumps(told), flush=True)
    for name in sys.stdin:
        with ONE_AT_A_TIME:
            key = s3.get_object("shore", name.rstrip("\n"))
            key.value = bytes([key.value[0] ^ 1]) + key.value[1:]
        print(flush=True)
    shutil.rmtree(directory, ignore_errors=True)
    # Threads that answer requests do not matter any more.
    os._exit(0)


main(sys.argv[1])
