"""Less offloading to the host: which jobs a Trainer configuration allows, and their edits.

A *lighter* job offloads less than the file's. Its edits switch the offloading off where it stands,
since new settings of the back end would lose the file's other ones, such as FSDP's wrap class.
"""

import re
from typing import Any

from planner.formats.frameworks.huggingface.edits import Edits, set_all
from planner.formats.frameworks.huggingface.settings import KEYS, Settings
from planner.models.descriptions.job import Recipe

_ZERO = "deepspeed.zero_optimization."
_SUCCESSORS = {"cpu_offload": "offload_optimizer", "cpu_offload_param": "offload_param"}
"""DeepSpeed's older switches, each with the section that replaces it."""
OLDER_OFFLOAD = _ZERO + "cpu_offload"
OFFLOAD_DEVICE = _ZERO + "offload_optimizer.device"
_HOST_SECTIONS = ("zenflow", "reflow")
"""Even an empty section of these names selects an optimizer for the host."""
_HOST_SETTINGS = (
    r"deepspeed\..*(super_offload|16_master_weights_and_grads)=true"
    r" deepspeed\..*offload_optimizer\.ratio=(?!1$).*"
)


def lighter_jobs(settings: Settings, job: Recipe) -> list[dict[str, Any]]:
    """Return the changed fields of each lighter job; the first one offloads the least."""
    # Published DPO jobs overflowed without offloading, although they are predicted to fit.
    if job.preference:
        return []

    jobs: list[dict[str, Any]] = []
    keeps_optimizer = "optimizer" in job.offloaded and needs_host_optimizer(settings)
    if job.offloaded and not keeps_optimizer:
        jobs.append({"offload": "none", "offload_weights": False})

    offloads_both = len(job.offloaded) == 2
    if offloads_both and job.framework == "deepspeed":  # FSDP offloads both or nothing.
        jobs.append({"offload_weights": False})
    return jobs


def needs_host_optimizer(settings: Settings) -> bool:
    """Return whether the program or its DeepSpeed settings need the optimizer on the host."""
    if settings.python_file and settings.python_file.has_cpu_adam:
        return True
    has_section = any(_ZERO + section in settings.written for section in _HOST_SECTIONS)
    return has_section or bool(settings.matching(_HOST_SETTINGS))


def without_deepspeed_offloading(settings: Settings, wanted: Recipe) -> Edits:
    """Return the edits that switch off whatever the `wanted` job does not offload."""
    edits: Edits = {}
    if wanted.offload == "none":
        edits |= set_all(settings, "offload", "none")
    if not wanted.offload_weights:
        edits |= set_all(settings, "offload_weights", "none")
    return edits


def without_older_keys(settings: Settings, edits: Edits, wanted: Recipe) -> Edits:
    """Remove DeepSpeed's older switches where edits change them or write their successors.

    DeepSpeed refuses `none` for such a switch, and refuses any value beside its successor.
    """
    # Only under the successor does Accelerate replace Trainer's optimizer by one for the host.
    keeps_older = settings.enabled_matching(OLDER_OFFLOAD) and wanted.offload != "none"
    if keeps_older and not settings.value_for("deepspeed_optimizer"):
        edits = edits | {OFFLOAD_DEVICE: "cpu"}

    removals: Edits = {}
    for older, successor in _SUCCESSORS.items():
        writes_successor = any(name.startswith(_ZERO + successor) for name in edits)
        if writes_successor or _ZERO + older in edits:
            removals[_ZERO + older] = None
    return edits | removals


def sibling_without_offloading(settings: Settings) -> Edits:
    """Return the edit that replaces a preset or absent stock file by its sibling, if it has one."""
    stage = settings.written.get(settings.name_for("stage"))
    if stage is None or stage.line is not None:  # A file that is at hand may have been changed.
        return {}

    name = settings.name_for("deepspeed")
    for pattern, sibling in KEYS["siblings"].items():
        if match := re.fullmatch(pattern, settings.value(name)):
            return {name: match.expand(sibling)}
    return {}


def without_fsdp_offloading(settings: Settings) -> Edits:
    """Return the edits that keep FSDP's shards on the GPUs."""
    edits = set_all(settings, "fsdp_offload", value=False)
    if "fsdp" in edits:  # It lists options, as in `full_shard offload` or `[full_shard, offload]`.
        listed = settings.value("fsdp")
        options = [word for word in re.findall(r"\w+", listed) if word.lower() != "offload"]
        edits["fsdp"] = options if listed.startswith("[") else " ".join(options)

    # Axolotl refuses this setting without offloading.
    return edits | dict.fromkeys(settings.matching(".*cpu_offload_pin_memory"), None)
