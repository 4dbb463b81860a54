"""`python pyjobshop_command.py PROJECT.json SECONDS WORKERS` prints the answer of PyJobShop."""

import json
import sys
from pathlib import Path

from pyjobshop import Model


def main(path: str, seconds: str, workers: str) -> None:
    """Solve a project and print status, makespan and bound as JSON."""
    data, model = json.loads(Path(path).read_text("utf-8")), Model()
    resources = {each["name"]: model.add_renewable(each["capacity"]) for each in data["resources"]}
    tasks = {each["name"]: model.add_task() for each in data["activities"]}
    for each in data["activities"]:
        task, demand = tasks[each["name"]], each.get("demand", {})
        used = [resources[name] for name in demand]
        model.add_mode(task, used, each["duration"], list(demand.values()))
        for name in each.get("successors", ()):
            model.add_end_before_start(task, tasks[name])
    for lag in data.get("time_lags", ()):
        source, target = tasks[lag["from"]], tasks[lag["to"]]
        if lag.get("min") is not None:
            model.add_start_before_start(source, target, lag["min"])
        if lag.get("max") is not None:
            model.add_start_before_start(target, source, -lag["max"])
    found = model.solve(time_limit=float(seconds), num_workers=int(workers), display=False)
    status = found.status.value.lower()
    value = found.objective if status in {"optimal", "feasible"} else None
    print(json.dumps([status, value, found.lower_bound]))


if __name__ == "__main__":
    main(*sys.argv[1:])
