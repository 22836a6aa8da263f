"""The tables of the shapes, of routines and of short statements. Each ratio is a peer's processor time over ours."""

import statistics

from .figures import OURS, OURS_ON_THREE, POSTGRES, Figures, Result, Results, number, ratio_cell, ratios, table, times

SHAPES = ["market", "analysis", "aggregates", "documents", "wide", "bulk", "trucks", "narrow", "churn", "events"]
BESIDE_POSTGRES = ["routines", "statements"]
SUMMARY_HEADS = ["steps", "median", "range", "geometric mean", "worst step"]


def shapes(results: Results) -> str:
    rows = []
    of_all = {}
    for shape in SHAPES:
        if shape in results:
            found = beside_best_peer(results[shape], OURS)
            rows.append([f"`{shape}`", *summary(found)])
            of_all.update({f"`{shape}`: {name}": ratio for name, ratio in found.items()})

    if len(rows) > 1:
        rows.append(["all", *summary(of_all)])
    return table(["shape", *SUMMARY_HEADS], "lrrrrl", rows)


def routines(results: Results) -> str:
    rows = []
    for step in BESIDE_POSTGRES:
        if step in results:
            rows.append([f"`{step}`, one node", *summary(beside_best_peer(results[step], OURS))])
            rows.append([f"`{step}`, three nodes", *summary(beside_best_peer(results[step], OURS_ON_THREE))])
    return table([f"beside {POSTGRES}", *SUMMARY_HEADS], "lrrrrl", rows)


def each_routine(results: Results) -> str:
    rows = []
    for step in BESIDE_POSTGRES:
        if step in results:
            on_one = beside_best_peer(results[step], OURS)
            on_three = beside_best_peer(results[step], OURS_ON_THREE)
            for name, theirs in times(results[step][POSTGRES]).items():
                rows.append([name, f"{number(theirs)} ms", ratio_cell(on_one[name]), ratio_cell(on_three[name])])
    return table(["step", f"{POSTGRES}'s cost", "ratio on one node", "on three nodes"], "lrrr", rows)


def beside_best_peer(result: Result, ours: str) -> Figures:
    """The least ratio of each step. A step that no peer has is left out."""
    least: Figures = {}
    for peer, theirs in result.items():
        if peer not in (OURS, OURS_ON_THREE):
            for name, ratio in times(ratios(result[ours], theirs)).items():
                least[name] = min(ratio, least.get(name, ratio))
    return least


def summary(by_step: Figures) -> list[str]:
    values = by_step.values()
    return [
        str(len(values)),
        ratio_cell(statistics.median(values)),
        f"{ratio_cell(min(values))} to {ratio_cell(max(values))}",
        ratio_cell(statistics.geometric_mean(values)),
        min(by_step, key=lambda name: by_step[name]),
    ]
