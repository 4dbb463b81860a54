"""The overrides, as for `--set`, that apply a change of a training job to the user's file.

A file describes its job in the section `job`, in `training`, or in both. `job` is shorthand that
loading expands to `training`, and a field that is written in `training` takes precedence. So the
change `{"precision": "bf16"}` overrides either `job.precision` or `training.precision`.
"""

from collections.abc import Mapping
from typing import Any

from planner.models.descriptions.expansion import given_at


def job_overrides(file_data: Mapping[str, Any], change: Mapping[str, Any]) -> dict[str, Any]:
    """Return the new values by path, each in the section of the file where it takes effect."""
    training_section = file_data.get("training") or {}
    overrides = {}
    for name, value in change.items():
        belongs_in_job = "job" in file_data and name not in training_section
        section = "job" if belongs_in_job else "training"
        overrides[f"{section}.{name}"] = value
    return overrides | calibration_resets(file_data, change)


def calibration_resets(file_data: Mapping[str, Any], change: Mapping[str, Any]) -> dict[str, Any]:
    """Return the overrides that remove the shipped calibrations, if the change sets a framework.

    Expanding `job` gives each pool the shipped calibration of the job's framework. A file that was
    saved in expanded form states these, and would otherwise keep them in the new framework.
    """
    if "framework" not in change:
        return {}
    return {
        f"clusters[{index}].calibration": None
        for index, pool in enumerate(file_data.get("clusters") or ())
        if given_at(pool, "calibration.name") == "shipped"
    }
