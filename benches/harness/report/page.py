"""Writes the tables between the markers of docs/performance.md. Steps without a result are left out."""

import textwrap
from pathlib import Path

from . import chart, comparisons, scaling, workloads
from .figures import OURS, Kept, Results, table

PAGE_WIDTH = 120


def write(directory: Path, kept: Kept) -> None:
    results = {name: step["result"] for name, step in kept["steps"].items()}
    blocks = {
        "shapes": workloads.shapes(results),
        "routines": workloads.routines(results),
        "each routine": workloads.each_routine(results),
        "scale ingest": scaling.ingest(results),
        "scale queries": scaling.queries(results),
        "ratios": comparisons.beside_peers(results),
        "own ratios": comparisons.beside_itself(results),
        "behind": comparisons.behind(results),
        "restarts": restarts(results),
        "machine": machine(kept),
    }

    path = directory / "performance.md"
    text = path.read_text()
    for name, block in blocks.items():
        before, start, rest = text.partition(f"<!-- {name} -->\n")
        _, end, after = rest.partition("<!-- end -->")
        if not end:
            raise SystemExit(f"{path} has no markers for {name}")
        text = f"{before}{start}\n{block}\n\n{end}{after}"

    path.write_text(text)
    chart.draw(directory / "performance.svg", results)


def restarts(results: Results) -> str:
    rows = []
    if "restarts" in results:
        found = results["restarts"][OURS]
        rows = [
            ["longest write during the restarts", f"{found['longest write, ms']:,.0f} ms"],
            ["longest write in seven seconds without one", f"{found['longest write without a restart, ms']:,.0f} ms"],
            ["acknowledged writes", f"{found['acknowledged']:,}"],
            ["of these, lost", f"{found['lost']:,}"],
            ["of these, doubled by a repetition", f"{found['doubled']:,}"],
        ]
    return table(["figure", "value"], "lr", rows)


def machine(kept: Kept) -> str:
    """A step compares only its own figures, so steps may come from different builds and machines."""
    steps_by_origin: dict[tuple[str, str], list[str]] = {}
    for name, step in kept["steps"].items():
        steps_by_origin.setdefault((step["machine"], step["commit"]), []).append(name)
    if not steps_by_origin:
        return "Nothing is measured yet."

    paragraphs = []
    for (hardware, commit), steps in steps_by_origin.items():
        paragraph = f"{hardware}. Release build of commit {commit}."
        if len(steps_by_origin) > 1:
            paragraph += f" Steps: {', '.join(f'`{step}`' for step in steps)}."
        paragraphs.append(paragraph)

    peers = ", ".join(f"{name} {version}" for name, version in kept["peers"].items())
    paragraphs.append(f"Peers: {peers}.")
    return "\n\n".join(textwrap.fill(paragraph, PAGE_WIDTH, break_on_hyphens=False) for paragraph in paragraphs)
