"""Draws panels of horizontal bars as an SVG image."""

from collections.abc import Iterator
from dataclasses import dataclass
from html import escape

from report import number

COLUMNS = 2
MARGIN = 16
PANEL_WIDTH = 360
NAME_WIDTH = 150
LONGEST_BAR = 155
LINE_HEIGHT = 19

# The image has its own background, because the theme of a page can differ from that of the browser.
STYLE = """<style>
svg { font-family: Helvetica, Arial, "Liberation Sans", sans-serif; font-size: 13px; fill: #1f2328 }
.background { fill: #ffffff; stroke: #d1d9e0 }
.ours { fill: #0969da }
.peer { fill: #8c959f }
@media (prefers-color-scheme: dark) {
  svg { fill: #e6edf3 }
  .background { fill: #161b22; stroke: #3d444d }
  .ours { fill: #58a6ff }
  .peer { fill: #768390 }
}
</style>"""


@dataclass
class Bar:
    name: str
    value: float
    ours: bool


def panel(title: str, bars: list[Bar]) -> Iterator[str]:
    yield f'<text font-weight="bold">{escape(title)}</text>'

    longest = max(bar.value for bar in bars)
    for line, bar in enumerate(sorted(bars, key=lambda bar: bar.value), start=1):
        y = line * LINE_HEIGHT + 4
        width = round(LONGEST_BAR * bar.value / longest)
        color = "ours" if bar.ours else "peer"
        yield f'<text x="{NAME_WIDTH - 6}" y="{y}" text-anchor="end">{escape(bar.name)}</text>'
        yield f'<rect class="{color}" x="{NAME_WIDTH}" y="{y - 11}" width="{width}" height="13"/>'
        yield f'<text x="{NAME_WIDTH + width + 5}" y="{y}">{number(bar.value)}</text>'


def draw(caption: str, panels: dict[str, list[Bar]]) -> str:
    panel_height = (max(map(len, panels.values())) + 2) * LINE_HEIGHT
    width = COLUMNS * PANEL_WIDTH + 2 * MARGIN
    height = len(range(0, len(panels), COLUMNS)) * panel_height + 3 * MARGIN
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}">',
        f"<title>{escape(caption)}</title>",
        STYLE,
        f'<rect class="background" x="0.5" y="0.5" width="{width - 1}" height="{height - 1}" rx="6"/>',
        f'<text x="{MARGIN}" y="{height - MARGIN}">{escape(caption)}</text>',
    ]

    for index, (title, bars) in enumerate(panels.items()):
        row, column = divmod(index, COLUMNS)
        x, y = MARGIN + column * PANEL_WIDTH, 2 * MARGIN + row * panel_height
        lines += [f'<g transform="translate({x} {y})">', *panel(title, bars), "</g>"]
    return "\n".join([*lines, "</svg>\n"])
