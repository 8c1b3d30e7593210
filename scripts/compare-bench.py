#!/usr/bin/env python3
"""Runs two builds of peat-mesh-bench in turns, and prints the medians of their rates, p50 and CPU times.

    scripts/compare-bench.py OLD NEW FOLDER [SCENARIO…]

FOLDER keeps each result, so an interrupted comparison continues. ROUNDS=9 runs more rounds. Exits with 1 if a median of
NEW is more than a tenth worse.
"""

import json
import os
import statistics
import subprocess
import sys
from collections import Counter
from pathlib import Path

# The scenarios to compare, with their sizes in `all`.
SCENARIOS = {
    "propagate": "--docs 300",
    "reconnect": "--docs 10000",
    "join": "--docs 10000",
    "differ": "--docs 10000",
    "puts": "--docs 20000",
    "queries": "--docs 10000",
    "idle": "--docs 10000 --secs 10",
    "bigdoc": "--docs 2000",
    "churn": "--secs 10",
    "restart": "--docs 10000",
    "blob": "--docs 1000 --bytes 67108864",
}
WORSE_MAX = 1.1


def figures(program, scenario, file):
    """Returns the figures of one run, which happens only if the file does not exist."""
    if not file.exists():
        words = [program, scenario, *SCENARIOS[scenario].split(), "--json", file]
        subprocess.run(words, stdout=subprocess.DEVNULL, check=True)
    return json.loads(file.read_text())["reports"][0]["figures"]


def is_compared(what, unit):
    # The others describe the machine, or are differences near zero.
    is_of_node = not what.startswith("the machine") and unit != "%"
    return is_of_node and (unit.endswith("/s") or "p50" in what or "CPU" in what)


def main(old, new, folder, *scenarios):
    Path(folder).mkdir(parents=True, exist_ok=True)
    values = {}
    for number in range(int(os.environ.get("ROUNDS", 5))):
        for scenario in scenarios or SCENARIOS:
            turns = [("old", old), ("new", new)]
            for name, program in reversed(turns) if number % 2 else turns:
                seen = Counter()
                for figure in figures(program, scenario, Path(folder, f"{scenario}-{number}-{name}.json")):
                    # Different figures of one scenario can have the same name.
                    what = figure["what"]
                    seen[what] += 1
                    if is_compared(what, figure["unit"]) and figure["value"] is not None:
                        key = (scenario, what if seen[what] == 1 else f"{what} ({seen[what]})", figure["unit"])
                        values.setdefault(key, {}).setdefault(name, []).append(figure["value"])
    missed = 0
    for (scenario, what, unit), runs in values.items():
        before, now = (statistics.median(runs.get(name, [0])) for name in ["old", "new"])
        if before and now:
            cost = before / now if unit.endswith("/s") else now / before
            missed += cost > WORSE_MAX
            ranges = "; ".join(f"{min(runs[name]):.4g} to {max(runs[name]):.4g}" for name in ["old", "new"])
            mark = "WORSE" if cost > WORSE_MAX else ""
            print(f"{mark:5} {cost:4.2f} × the cost  {scenario}, {what}: {before:.4g}, now {now:.4g} {unit} ({ranges})")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) > 3 else __doc__)
