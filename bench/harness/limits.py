"""Figures that must stay within limits."""

from dataclasses import dataclass


@dataclass
class Report:
    missed: bool = False

    def heading(self, text: str) -> None:
        print(f"\n{text}", flush=True)

    def line(self, what: str, value: float, unit: str = "", limit: float | None = None) -> None:
        text = f"{what:<58} {value:>10.2f} {unit:<6}"
        if limit is not None:
            text += f" (limit {round(limit, 1):g})"
            if value > limit:
                self.missed = True
                text += " MISSED"
        print(text.rstrip(), flush=True)
