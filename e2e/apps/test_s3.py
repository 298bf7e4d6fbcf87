"""SeaweedFS, which checks the signature of each S3 request, and boto3."""

import io
import json
import random
from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any, ClassVar

import boto3
import requests
from boto3.s3.transfer import TransferConfig
from botocore.config import Config
from botocore.exceptions import ClientError

from harness.cases import AppTest, repeat_across_rotation_and_restart, through
from harness.certificates import ROOT
from harness.front import Proxy
from harness.gateway import Gateway, NginxClass, TolerantGateway
from harness.nginx import Nginx
from harness.processes import free_port, new_folder
from harness.waiting import DEADLINE

BUCKET, ACCESS_KEY, SECRET_KEY = "files", "tester", "secret-of-the-tester"
PART_SIZE = 5 << 20
ESCAPED_KEYS = ["a b+c.txt", "100%.txt", "a%2Fb", "ü/日本.txt", "a?b#c", "a;b=c&d"]
PATH_LIKE_KEYS = ["./a.txt", "/a.txt", "a//b", "a\\b", ".\\a.txt", "a/../b.txt", "a/./c.txt", "a..b"]


def round_trip(client: Any, key: str) -> list[object]:
    """The result or error code of each operation. The list omits folders, which SeaweedFS removes later."""
    operations: list[Callable[[], object]] = [
        lambda: client.put_object(Bucket=BUCKET, Key=key, Body=key.encode())["ETag"],
        lambda: client.get_object(Bucket=BUCKET, Key=key)["Body"].read(),
        lambda: [it["Key"] for it in client.list_objects_v2(Bucket=BUCKET).get("Contents", []) if it["Size"]],
        lambda: client.delete_object(Bucket=BUCKET, Key=key)["ResponseMetadata"]["HTTPStatusCode"],
    ]
    results = []
    for operation in operations:
        try:
            results.append(operation())
        except ClientError as error:
            results.append(error.response["Error"]["Code"])
    return results


class SeaweedFs(AppTest):
    annotations: ClassVar[Mapping[str, str]] = {"proxy-body-size": "0"}
    direct: ClassVar[Any]

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        folder = new_folder()
        credentials = [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}]
        identities = [{"name": "tester", "credentials": credentials, "actions": ["Admin"]}]
        (folder / "s3.json").write_text(json.dumps({"identities": identities}))
        ports = {"master": free_port(), "volume": free_port(), "filer": free_port(), "s3": cls.port}
        for server, port in ports.items():
            # No option moves these sockets.
            cls.addClassCleanup(Path(f"/tmp/seaweedfs-{server}-grpc-{port + 10000}.sock").unlink, missing_ok=True)
        cls.serve(
            *("weed", "server", f"-dir={folder}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"),
            *("-master.peers=none", "-master.volumeSizeLimitMB=256", "-volume.max=20", "-volume.minFreeSpace=0"),
            *(f"-{server}.port={port}" for server, port in ports.items()),
            *(f"-{server}.localSocket={folder / server}.sock" for server in ("filer", "s3")),
            *("-s3", "-s3.port.iceberg=0", f"-s3.config={folder / 's3.json'}"),
        )
        cls.direct = cls.client(f"http://127.0.0.1:{cls.port}")
        cls.direct.create_bucket(Bucket=BUCKET)
        # The master adds no volumes in its first 15 s, which would delay the uploads of a test.
        grow = f"http://127.0.0.1:{ports['master']}/vol/grow?collection={BUCKET}&count=7"
        requests.get(grow, timeout=15 + DEADLINE).raise_for_status()

    @classmethod
    def client(cls, url: str, secret_key: str = SECRET_KEY) -> Any:
        # Retries would hide lost requests.
        config = Config(signature_version="s3v4", retries={"total_max_attempts": 1}, read_timeout=DEADLINE)
        keys = {"aws_access_key_id": ACCESS_KEY, "aws_secret_access_key": secret_key}
        client = boto3.client("s3", "us-east-1", endpoint_url=url, verify=str(ROOT.crt), config=config, **keys)
        return cls.enterClassContext(closing(client))

    def multipart_round_trip(self, client: Any) -> None:
        data, copy = random.randbytes(2 * PART_SIZE + 1), io.BytesIO()
        config = TransferConfig(multipart_threshold=PART_SIZE, multipart_chunksize=PART_SIZE)
        client.upload_fileobj(io.BytesIO(data), BUCKET, "large", Config=config)
        self.assertRegex(client.head_object(Bucket=BUCKET, Key="large")["ETag"], '-3"$')
        client.download_fileobj(BUCKET, "large", copy, Config=config)
        self.assertTrue(copy.getvalue() == data, "the download differs from the upload")
        client.delete_object(Bucket=BUCKET, Key="large")

    def compare_with_direct_access(self, front: Proxy, keys: list[str]) -> None:
        client = self.client(front.url)
        expected = {key: round_trip(self.direct, key) for key in keys}
        self.assertTrue(any(key.encode() in results for key, results in expected.items()), expected)
        self.assertEqual({key: round_trip(client, key) for key in keys}, expected)

    @through(NginxClass)
    def test_a_wrong_signature_is_refused(self, front: Proxy) -> None:
        self.assertEqual(round_trip(self.client(front.url, "wrong"), "file"), ["SignatureDoesNotMatch"] * 4)

    @through(Nginx, NginxClass, Gateway)
    def test_put_and_get(self, front: Proxy) -> None:
        client = self.client(front.url)
        for data in (b"", random.randbytes(100_000)):
            client.put_object(Bucket=BUCKET, Key="file", Body=data, Metadata={"owner": "Ann Lee"})
            stored = client.get_object(Bucket=BUCKET, Key="file")
            self.assertEqual((stored["Body"].read(), stored["Metadata"]), (data, {"owner": "Ann Lee"}))
            client.delete_object(Bucket=BUCKET, Key="file")

    @through(NginxClass, Gateway)
    def test_multipart_upload_and_ranged_download(self, front: Proxy) -> None:
        self.multipart_round_trip(self.client(front.url))

    @through(Nginx, NginxClass, Gateway)
    def test_presigned_urls(self, front: Proxy) -> None:
        client = self.client(front.url)
        for method, sent, expected in [
            ("put", b"a", (200, b"")),
            ("get", b"", (200, b"a")),
            ("delete", b"", (204, b"")),
        ]:
            url = client.generate_presigned_url(f"{method}_object", {"Bucket": BUCKET, "Key": "shared/a b+c.txt"})
            response = requests.request(method, url, data=sent, verify=str(ROOT.crt), timeout=DEADLINE)
            self.assertEqual((response.status_code, response.content), expected)

    @through(Nginx, NginxClass, TolerantGateway)
    def test_a_signed_content_length_of_zero(self, front: Proxy) -> None:
        def add_length(request: Any, **_: object) -> None:
            request.headers["Content-Length"] = "0"

        client = self.client(front.url)
        # pgBackRest signs this field in every request.
        for operation in ("GetObject", "ListObjectsV2", "DeleteObject"):
            client.meta.events.register(f"before-sign.s3.{operation}", add_length)
        self.assertEqual(round_trip(client, "file")[1:], [b"file", ["file"], 204])

    @through(Nginx, NginxClass, Gateway)
    def test_keys_that_require_escapes(self, front: Proxy) -> None:
        self.compare_with_direct_access(front, ESCAPED_KEYS)

    @through(Nginx, NginxClass, TolerantGateway)
    def test_keys_that_normalization_would_change(self, front: Proxy) -> None:
        self.compare_with_direct_access(front, PATH_LIKE_KEYS)

    @through(NginxClass)
    def test_transfers_survive_rotation_and_restart(self, front: Proxy) -> None:
        client = self.client(front.url)
        repeat_across_rotation_and_restart(front, lambda: self.multipart_round_trip(client))
