"""Prints the milliseconds until the response on a new HTTP/3 connection. Unlike Go, curl can offer RFC 8879."""

import sys
from io import BytesIO

from curl_cffi import Curl, CurlHttpVersion, CurlInfo, CurlOpt

SIZE = 1024

host, ip, port, compression = sys.argv[1:]
curl, body = Curl(), BytesIO()
curl.setopt(CurlOpt.URL, f"https://{host}:{port}/?down={SIZE}")
curl.setopt(CurlOpt.RESOLVE, [f"{host}:{port}:{ip}"])
curl.setopt(CurlOpt.PROXY, "")
curl.setopt(CurlOpt.HTTP_VERSION, CurlHttpVersion.V3ONLY)
curl.setopt(CurlOpt.SSL_VERIFYPEER, 0)
curl.setopt(CurlOpt.TIMEOUT, 10)
curl.setopt(CurlOpt.WRITEDATA, body)
# Without ML-KEM, the ClientHello has one datagram.
curl.setopt(CurlOpt.SSL_EC_CURVES, "X25519")
if compression == "brotli":
    curl.setopt(CurlOpt.SSL_CERT_COMPRESSION, compression)
curl.perform()
status, seconds = curl.getinfo(CurlInfo.RESPONSE_CODE), curl.getinfo(CurlInfo.STARTTRANSFER_TIME)
curl.close()
if (status, body.tell()) != (200, SIZE):
    sys.exit(f"status {status!r} with {body.tell()} bytes, expected 200 with {SIZE}")
assert isinstance(seconds, float)
print(seconds * 1000)
