"""The medians and ratios of a run, without its samples."""

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Self


@dataclass
class Row:
    scenario: str
    label: str
    rounds: int
    medians: dict[str, float]  # by target
    ratios: dict[str, list[float]]  # by build: the lower quartile, median and upper quartile, or a single ratio
    failed: list[str]  # the targets for which an operation failed


@dataclass
class Summary:
    machine: str
    workers: int
    versions: dict[str, str]  # by target
    failures: list[str]
    rows: list[Row]

    def row(self, scenario: str, index: int) -> Row:
        return [row for row in self.rows if row.scenario == scenario][index]

    def to_json(self) -> str:
        """Puts each row on one line, so that the diff between two runs is readable."""
        head = json.dumps(vars(self) | {"rows": []}, ensure_ascii=False, indent=2)
        rows = ",\n".join(f"    {json.dumps(vars(row), ensure_ascii=False)}" for row in self.rows)
        return head.replace('"rows": []', f'"rows": [\n{rows}\n  ]') + "\n"

    @classmethod
    def load(cls, path: Path) -> Self:
        data = json.loads(path.read_text())
        return cls(**data | {"rows": [Row(**row) for row in data["rows"]]})
