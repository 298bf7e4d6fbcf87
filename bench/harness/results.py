"""The file with the raw results of a run."""

import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

from .loadgen import Window


@dataclass
class Sample:
    target: str
    scenario: str
    round: int
    values: list[float]  # one for each row; none if the measurement failed
    failures: dict[str, int]
    windows: list[Window]


@dataclass
class Results:
    machine: str
    workers: int
    seconds: float
    versions: dict[str, str]  # by target
    rows: dict[str, list[str]]  # by scenario
    samples: list[Sample] = field(default_factory=list)

    def save(self, path: Path) -> None:
        partial = path.with_suffix(".partial")
        partial.write_text(json.dumps(self, default=vars))
        partial.rename(path)

    @classmethod
    def load(cls, path: Path) -> Self:
        data = json.loads(path.read_text())
        for sample in data["samples"]:
            sample["windows"] = [Window(**window) for window in sample["windows"]]
        return cls(**data | {"samples": [Sample(**sample) for sample in data["samples"]]})
