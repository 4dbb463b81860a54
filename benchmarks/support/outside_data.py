"""The files that each subject reads from `PLANNER_DATA`; `benchmarks/data_sets.md` cites them."""

import os
from pathlib import Path

from benchmarks.support.driver import DATA

_RUNS = "training_runs/runs.csv"
_VTRAIN = (
    "heterogeneous_training/vtrain/measured_multi_calibration.csv",
    "heterogeneous_training/vtrain/measured_single_calibration.csv",
)
_TRAINING = (_RUNS, "training_runs/sweep.csv", "mixed_runs/runs.jsonl", *_VTRAIN)
_FURTHER_MIXED = "mixed_runs/other_halves.jsonl"

NEEDED_TO_RUN = {
    "collective_accuracy": ("collectives/times.csv",),
    "expert_replay": ("expert_windows",),
    "fine_tuning_accuracy": ("fine_tuning_runs/runs.csv",),
    "mixed_clusters": ("mixed_runs/runs.jsonl", _FURTHER_MIXED, "heterogeneous_training/amp"),
    "training_accuracy": (*_TRAINING, _FURTHER_MIXED, "user_runs/runs.jsonl"),
    "training_profiles": ("heterogeneous_training",),
    "training_published": (_RUNS,),
    "training_trials": _TRAINING,
}
NEEDED_TO_RECORD = NEEDED_TO_RUN | {
    # Without their data these subjects run in part, so their pages would lose rows.
    "expert_placement": ("expert_placement/real_routing_counts.npz",),
    "frontier": ("measured_truth/collectives.csv",),
    "heterogeneous_training": _VTRAIN,
    "moe_serving": ("moe_serving",),
}


def missing_data(subject: str, *, is_recorded: bool) -> list[str]:
    """Return the absent files and folders without which a subject cannot run, or be recorded."""
    needed = NEEDED_TO_RECORD if is_recorded else NEEDED_TO_RUN
    paths = (DATA / name for name in needed.get(subject, ()))
    missing = [str(path) for path in paths if not path.exists()]

    if subject == "rcpsp" and is_recorded:
        projects = os.environ.get("PROJECTS")
        if not projects or not Path(projects).is_dir():
            missing.append("the folder `PROJECTS`")
    return missing
