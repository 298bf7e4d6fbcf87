"""The folder of the scenario with static files."""

from functools import cache
from pathlib import Path

from .system import SCRATCH

# See `text` in loadgen/src/payload.rs.
PATTERN = b"abcdefghijklmnopqrstuvw"
SIZES = {"small": 1 << 10, "assets/small.css": 4 << 10, "assets/large.mp4": 10 << 20}


@cache
def folder() -> Path:
    root = SCRATCH / "public"
    (root / "assets").mkdir(parents=True, exist_ok=True)
    for name, size in SIZES.items():
        (root / name).write_bytes((PATTERN * (size // len(PATTERN) + 1))[:size])
    return root
