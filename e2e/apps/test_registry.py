"""docker-registry and skopeo, which compresses a layer during its upload, and so sends it chunked."""

import gzip
import hashlib
import io
import json
import random
import shutil
import tarfile
import uuid
from collections.abc import Mapping
from pathlib import Path
from typing import ClassVar

from harness.cases import AppTest, repeat_across_rotation_and_restart, through
from harness.certificates import HOST, ROOT
from harness.front import Proxy
from harness.gateway import Gateway, NginxClass
from harness.nginx import Nginx
from harness.processes import new_folder, run

OCI = "application/vnd.oci.image"


def random_layer(size: int) -> bytes:
    layer, file = io.BytesIO(), tarfile.TarInfo("data")
    file.size = size
    with tarfile.open(fileobj=layer, mode="w") as archive:
        archive.addfile(file, io.BytesIO(random.randbytes(size)))
    return layer.getvalue()


def build_image(layer: bytes) -> Path:
    """An OCI layout."""
    folder = new_folder()
    (folder / "blobs/sha256").mkdir(parents=True)

    def blob(kind: str, data: bytes) -> dict[str, object]:
        name = hashlib.sha256(data).hexdigest()
        (folder / "blobs/sha256" / name).write_bytes(data)
        return {"mediaType": f"{OCI}.{kind}", "digest": f"sha256:{name}", "size": len(data)}

    rootfs = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]}
    manifest = {
        "schemaVersion": 2,
        "mediaType": f"{OCI}.manifest.v1+json",
        "config": blob(
            "config.v1+json", json.dumps({"architecture": "amd64", "os": "linux", "rootfs": rootfs}).encode()
        ),
        "layers": [blob("layer.v1.tar", layer)],
    }
    index = {"schemaVersion": 2, "manifests": [blob("manifest.v1+json", json.dumps(manifest).encode())]}
    (folder / "index.json").write_text(json.dumps(index))
    (folder / "oci-layout").write_text(json.dumps({"imageLayoutVersion": "1.0.0"}))
    return folder


def read_layer(image: Path) -> bytes:
    """From a folder of skopeo's transport `dir`."""
    [layer] = json.loads((image / "manifest.json").read_text())["layers"]
    return gzip.decompress((image / layer["digest"].removeprefix("sha256:")).read_bytes())


class Registry(AppTest):
    annotations: ClassVar[Mapping[str, str]] = {"proxy-body-size": "0"}

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        folder = new_folder()
        storage = {"filesystem": {"rootdirectory": str(folder / "data")}}
        config = {"version": "0.1", "storage": storage, "http": {"addr": f"127.0.0.1:{cls.port}"}}
        (folder / "config.yaml").write_text(json.dumps(config))
        cls.serve("docker-registry", "serve", folder / "config.yaml")

    def push_and_pull(self, front: Proxy, layer_size: int) -> None:
        layer, pulled, roots = random_layer(layer_size), new_folder(), new_folder()
        shutil.copy(ROOT.crt, roots)
        remote = f"docker://{HOST}:{front.port}/{uuid.uuid4()}:1"
        copy = ("skopeo", "--insecure-policy", "--tmpdir", new_folder(), "copy")
        run(*copy, "--dest-cert-dir", roots, f"oci:{build_image(layer)}", remote)
        run(*copy, "--src-cert-dir", roots, remote, f"dir:{pulled}")
        self.assertTrue(read_layer(pulled) == layer, "the pulled layer differs")

    @through(Nginx, NginxClass, Gateway)
    def test_push_and_pull(self, front: Proxy) -> None:
        self.push_and_pull(front, 3 << 20)

    @through(NginxClass, annotations={"proxy-buffering": "on"}, settings={"request-buffer-limit": "2m"})
    def test_a_layer_larger_than_the_buffer(self, front: Proxy) -> None:
        self.push_and_pull(front, 24 << 20)

    @through(Nginx, NginxClass, annotations={"proxy-body-size": "1m"})
    def test_a_layer_larger_than_proxy_body_size_is_refused(self, front: Proxy) -> None:
        with self.assertRaisesRegex(AssertionError, r"writing blob.*\b413\b"):
            self.push_and_pull(front, 3 << 20)

    @through(NginxClass)
    def test_transfers_survive_rotation_and_restart(self, front: Proxy) -> None:
        repeat_across_rotation_and_restart(front, lambda: self.push_and_pull(front, 3 << 20))
