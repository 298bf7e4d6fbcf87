#!/usr/bin/env python3
"""Prints the raw results of run.py as a Markdown table."""

import argparse
import textwrap
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path
from statistics import median, quantiles

from harness.results import Results
from harness.summary import Row
from harness.targets import BUILDS

NOISY_CORES = 0.2
DASH = "–"

Series = dict[int, float]  # by round


def number(value: float) -> str:
    return f"{value:,.{0 if value >= 99.95 else 1 if value >= 1 else 2}f}"


def ratios(ours: Series, theirs: Series) -> list[float]:
    """Within each round, which cancels slow drift of the machine."""
    return [ours[index] / theirs[index] for index in ours.keys() & theirs.keys() if theirs[index] > 0]


def against_best(label: str, ours: Series, rivals: list[Series]) -> list[float]:
    """The quartiles of the least favorable of the ratios to the rivals."""
    ranking = sorted(filter(None, (ratios(ours, theirs) for theirs in rivals)), key=median)
    if not ranking:
        return []

    is_rate = label.endswith("/s")
    worst = ranking[0] if is_rate else ranking[-1]
    return quantiles(worst, method="inclusive") if len(worst) > 1 else worst


def sides(targets: list[str]) -> tuple[list[str], list[str]]:
    """The builds of Portcullis, and the rivals that they are compared with."""
    peers = [target for target in targets if target not in BUILDS]
    rivals = peers or [target for target in targets if target == "baseline"]
    return [target for target in targets if target in BUILDS and target not in rivals], rivals


def rows(results: Results) -> Iterator[Row]:
    targets = list(results.versions)
    ours, rivals = sides(targets)
    for scenario, labels in results.rows.items():
        samples = {t: [s for s in results.samples if (s.target, s.scenario) == (t, scenario)] for t in targets}
        rounds = max(map(len, samples.values()))
        failed = [t for t in targets if any(sample.failures for sample in samples[t])]

        for index, label in enumerate(labels):
            series = {t: {s.round: s.values[index] for s in samples[t] if s.values} for t in targets}
            medians = {t: median(series[t].values()) for t in targets if series[t]}
            comparisons = {build: against_best(label, series[build], [series[t] for t in rivals]) for build in ours}
            yield Row(scenario, label, rounds, medians, comparisons, failed)


def cell(row: Row, target: str) -> str:
    if target not in row.medians:
        return "failed" if target in row.failed else DASH
    return number(row.medians[target]) + ("†" if target in row.failed else "")


def ratio_cell(quartiles: list[float]) -> str:
    match quartiles:
        case [lower, middle, upper]:
            return f"{middle:.2f} ({lower:.2f}–{upper:.2f})"
        case [single]:
            return f"{single:.2f}"
        case _:
            return DASH


def table(titles: dict[str, str], body: Iterable[Row]) -> Iterator[list[str]]:
    """`titles` maps each target to the heading of its column."""
    ours, rivals = sides(list(titles))
    divisor = "baseline" if rivals == ["baseline"] else "best peer"
    yield ["", *titles.values(), *(f"{titles[build]} ÷ {divisor}" for build in ours)]
    yield ["---", *["--:"] * len(titles), *["---"] * len(ours)]
    for row in body:
        yield [row.label, *(cell(row, t) for t in titles), *(ratio_cell(row.ratios[build]) for build in ours)]


def method(results: Results) -> str:
    rounds = {sample.scenario: sample.round for sample in results.samples}
    most = max(rounds.values(), default=0)
    fewer = ", ".join(f"{scenario}: {count}" for scenario, count in rounds.items() if count < most)
    versions = ", ".join(f"{target} {version}" for target, version in results.versions.items())
    noisy = sum(sample.windows[-1].foreign_cores > NOISY_CORES for sample in results.samples if sample.windows)
    return (
        f"Machine: {results.machine}. Workers: {results.workers}. Window: {results.seconds} s. "
        f"Rounds: {most}{f' ({fewer})' if fewer else ''}. Versions: {versions}. "
        f"Other processes used more than {NOISY_CORES} cores in {noisy} of {len(results.samples)} measurements."
    )


def failure_counts(results: Results) -> list[str]:
    totals: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for sample in results.samples:
        totals[f"{sample.target}, {sample.scenario}"].update(sample.failures)
    return [f"{case}: {reason} ({count:,})" for case, counts in totals.items() for reason, count in counts.items()]


def footnote(counts: list[str]) -> str:
    return "\n".join(["† Failures:", "", *(f"- {line}" for line in counts)]) if counts else "No operation failed."


def failures(results: Results) -> str:
    return footnote(failure_counts(results))


def markdown_table(lines: Iterable[list[str]]) -> str:
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def markdown(results: Results) -> str:
    return markdown_table(table({target: target for target in results.versions}, rows(results)))


def render(results: Results) -> str:
    return "\n\n".join([markdown(results), textwrap.fill(method(results), 119), failures(results)])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("results", type=Path)
    print(render(Results.load(parser.parse_args().results)))
