"""Prints an image of one program and its libraries, for `ctr images import`.

Usage: image.py NAME[,NAME…] USER PROGRAM [ARGUMENT…]
"""

import hashlib
import io
import json
import platform
import re
import struct
import subprocess
import sys
import tarfile
from pathlib import Path

# `setcap cap_net_bind_service=p`, as in the Containerfile.
CAPABILITY = {"SCHILY.xattr.security.capability": struct.pack("<5I", 0x02000000, 1 << 10, 0, 0, 0).decode()}


def add(archive: tarfile.TarFile, name: str, data: bytes, headers: dict[str, str] | None = None) -> None:
    entry = tarfile.TarInfo(name.lstrip("/"))
    entry.size, entry.mode, entry.pax_headers = len(data), 0o755, headers or {}
    archive.addfile(entry, io.BytesIO(data))


def layer_of(program: Path) -> bytes:
    # ldd fails for a static program, which has no libraries.
    libraries = subprocess.run(["ldd", program], capture_output=True, text=True, check=False).stdout
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w", format=tarfile.PAX_FORMAT) as archive:
        headers = CAPABILITY if program.name == "portcullis" else None
        add(archive, f"/usr/bin/{program.name}", program.read_bytes(), headers)
        for library in re.findall(r"(/\S+) \(0x", libraries):
            add(archive, library, Path(library).read_bytes())
    return layer.getvalue()


def main(names: str, user: str, program: str, *arguments: str) -> None:
    layer = layer_of(Path(program))
    entrypoint = [f"/usr/bin/{Path(program).name}", *arguments]
    config = {
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "os": "linux",
        "config": {"User": user, "Env": ["PATH=/usr/bin"], "Entrypoint": entrypoint},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": names.split(","), "Layers": ["layer.tar"]}]
    with tarfile.open(fileobj=sys.stdout.buffer, mode="w|") as archive:
        add(archive, "layer.tar", layer)
        add(archive, "config.json", json.dumps(config).encode())
        add(archive, "manifest.json", json.dumps(manifest).encode())


if __name__ == "__main__":
    main(*sys.argv[1:])
