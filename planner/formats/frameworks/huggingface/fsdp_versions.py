"""Which version of FSDP a Trainer configuration runs, and whether it wraps and offloads.

The same settings mean different things in different releases. `fsdp: true` is FSDP1 without
wrapping in transformers 5.6, and FSDP2 with wrapping in 5.27. `RELEASES` states what each release
does with each spelling, and `PROGRAMS` says which releases can run a program's file.

*Wrapping* makes each layer a unit of its own. Without it, FSDP gathers the whole model at once.
A *pattern* is a list of regular expressions for `name` or `name=value`, as in `Settings.matching`.
"""

from collections.abc import Mapping
from typing import NamedTuple

from planner.formats.frameworks.huggingface.settings import Settings
from planner.models.costs.layout import trainer_wraps
from planner.solvers.headline import joined

LAUNCHER_POLICY = "accelerate.fsdp_config.fsdp_auto_wrap_policy"
"""The setting of Accelerate's launcher that turns wrapping on."""

# Accelerate's plugin reads the launcher's variables for whatever Trainer does not pass to it.
_LAUNCHER_OFFLOADS = r"accelerate\..*offload_params FSDP_OFFLOAD_PARAMS"
_LAUNCHER_WRAPS = r"(accelerate\..*|FSDP_)auto_wrap_policy=(?!NO_WRAP).*"
_OFFLOAD_WORD = r"fsdp=(?!.*\.json).*offload.*"
_WRAP_WORD = "fsdp=.*auto_wrap.*"

# In lower case, `fsdp_version` is Axolotl's key, or the user's `--define`. It is no variable.
_CONFIG_VERSION = r"(?-i:fsdp_version) fsdp_config\.(fsdp_)?version"
_CONFIG_KEY = r"fsdp_config\.(fsdp_)?"
_ONLY_FSDP2 = f"{_CONFIG_KEY}reshard_after_forward=(true|false)"
_ONLY_FSDP1 = f"fsdp=.*(hybrid|no)_shard.* {_CONFIG_KEY}reshard_after_forward=.*shard.*"


class Release(NamedTuple):
    """What one release does with the settings of FSDP."""

    source: str
    """The code from which these facts are taken."""
    default_version: int
    version: str
    """The pattern of the settings that name another version."""
    offloads: str
    """The pattern of the settings that turn offloading on."""
    wraps: str
    """The same for wrapping."""
    never_wraps: str = ""
    """The pattern of the settings that turn wrapping off nevertheless."""
    refuses: Mapping[int, str] = {}
    """For each version of FSDP, the pattern of the settings on which it raises an error."""


_NEW_TRAINER = Release(
    source="transformers/training_args.py: _process_fsdp_args, _apply_legacy_fsdp_to_config",
    default_version=2,
    version=_CONFIG_VERSION,
    offloads=f"{_OFFLOAD_WORD} {_CONFIG_KEY}cpu_offload {_LAUNCHER_OFFLOADS}",
    wraps="fsdp",
    never_wraps=f"{_CONFIG_KEY}auto_wrap_policy=NO_WRAP",
    refuses={1: _ONLY_FSDP2, 2: _ONLY_FSDP1},
)
_AXOLOTL_OFFLOADS = f"{_CONFIG_KEY}offload_params {_LAUNCHER_OFFLOADS}"
RELEASES = {
    # It decides only if the launcher alone turns FSDP on. Version 1.11 does the same.
    "Accelerate 1.16": Release(
        source="accelerate/utils/dataclasses.py: FullyShardedDataParallelPlugin.__post_init__",
        default_version=1,
        version=r"fsdp_version accelerate\..*fsdp_version",
        offloads=_LAUNCHER_OFFLOADS,
        wraps=_LAUNCHER_WRAPS,
    ),
    "transformers 5.6": Release(
        source="transformers/training_args.py: _process_fsdp_args",
        default_version=1,
        version=_CONFIG_VERSION,
        offloads=f"{_OFFLOAD_WORD} {_LAUNCHER_OFFLOADS}",
        wraps=f"{_WRAP_WORD} {_LAUNCHER_WRAPS}",
        refuses={1: _ONLY_FSDP2},
    ),
    "transformers 5.19": _NEW_TRAINER,
    "transformers 5.27": _NEW_TRAINER,
    "Axolotl 0.17": Release(
        source="axolotl/utils/trainer.py: setup_fsdp_envs",
        default_version=1,
        version=_CONFIG_VERSION,
        offloads=f"{_OFFLOAD_WORD} {_AXOLOTL_OFFLOADS}",
        wraps=f"{_WRAP_WORD} {_CONFIG_KEY}auto_wrap_policy {_LAUNCHER_WRAPS}",
    ),
    "Axolotl 0.21": Release(
        source="axolotl/utils/schemas/validation.py: check_fsdp_version, and the one after it",
        default_version=2,
        version=_CONFIG_VERSION,
        offloads=_AXOLOTL_OFFLOADS,
        wraps="fsdp_config",
        refuses={
            1: _CONFIG_VERSION,
            2: f"fsdp {_CONFIG_KEY}(sharding_strategy|forward_prefetch)",
        },
    ),
}

PROGRAMS = {
    "Axolotl": ("Axolotl 0.17", "Axolotl 0.21"),
    "LLaMA-Factory": ("transformers 5.6",),  # Version 0.9.5 requires transformers<=5.6.0.
    "ms-swift": ("transformers 5.6", "transformers 5.19"),  # 4.6 requires transformers<5.20.0.
}
"""The releases of each program that pins its dependencies, ending with the newest."""
_UNPINNED = ("transformers 5.6", "transformers 5.27")
"""Those of TRL and of a user's own program."""


class Fsdp(NamedTuple):
    """How one release runs a file."""

    release: str
    version: int
    offloads: bool
    wraps: bool
    """Whether the price is that of wrapped layers, as it always is for LoRA under FSDP1."""
    refused: list[str]
    """The settings on which it raises an error."""


def priced_fsdp(settings: Settings) -> Fsdp:
    """Return how the newest release runs a file; if the program pins none, the largest way."""
    runs = _runs(settings)
    started = [run for run in runs if not run.refused] or runs
    if settings.program in PROGRAMS or _user_names_fsdp2(settings):
        return started[-1]

    # A file that names FSDP2 is taken to wrap as in the newest release, for which we export it.
    newest = started[-1]
    started = [run._replace(wraps=newest.wraps) if run.version == 2 else run for run in started]
    return min(reversed(started), key=lambda run: (run.offloads, run.wraps, run.version))


def may_offload_with_fsdp1(settings: Settings) -> bool:
    """Return whether `sync_each_batch` may spoil the training under some release.

    At each reduction, FSDP1 overwrites an offloaded gradient, whereas FSDP2 adds to it.
    """
    runs = _runs(settings)
    may_offload = any(run.offloads for run in runs) or _lacks_fsdp_file(settings)
    return may_offload and any(run.version == 1 for run in runs)


def has_own_switch(settings: Settings) -> bool:
    """Return whether the program's own settings turn FSDP on, and not only the launcher's."""
    return any(not name.startswith("accelerate.") for name in settings.enabled_for("fsdp"))


def remark_on_release(settings: Settings) -> None:
    """Say what the priced release does against the file's appearance, and if the newest differs."""
    priced, newest = priced_fsdp(settings), _runs(settings)[-1]
    surprises = []
    if not priced.offloads and (ignored := settings.enabled_for("fsdp_offload")):
        surprises.append(f"ignores {settings.shown(ignored[0])}")
    if not priced.wraps:
        surprises.append("gathers the whole model at once, since nothing wraps the layers")

    behaviour = joined([f"uses FSDP{priced.version}", *surprises])
    text = f"the file is priced for {priced.release}, which {behaviour}"

    has_other_version = newest.version != priced.version
    if newest.refused:
        text += f"; {newest.release} raises an error on {settings.shown(newest.refused[0])}"
        if has_other_version:
            text += f", since it defaults to FSDP{newest.version}"
    elif newest.version == 2 and (has_other_version or newest.offloads != priced.offloads):
        text += f"; for {newest.release}, give `--define fsdp_version=2`"

    if surprises or newest.refused:
        settings.premise(text)
    elif has_other_version:
        settings.remark("assumed", text)


def _runs(settings: Settings) -> list[Fsdp]:
    """Return how each possible release runs a file, ending with the newest."""
    if not has_own_switch(settings):
        return [_run(settings, "Accelerate 1.16")]
    return [_run(settings, name) for name in PROGRAMS.get(settings.program, _UNPINNED)]


def _run(settings: Settings, name: str) -> Fsdp:
    release = RELEASES[name]
    version = release.default_version
    if named := settings.matching(release.version):
        version = 2 if settings.value(named[0]) == "2" else 1

    has_policy = bool(settings.enabled_matching(release.wraps))
    wraps = has_policy and not settings.matching(release.never_wraps)
    return Fsdp(
        release=name,
        version=version,
        offloads=bool(settings.enabled_matching(release.offloads)),
        wraps=wraps or trainer_wraps(version, has_adapter=settings.is_on("lora")),
        refused=settings.matching(release.refuses.get(version, "")),
    )


def _user_names_fsdp2(settings: Settings) -> bool:
    return settings.supplied.values.get("fsdp_version") == "2"


def _lacks_fsdp_file(settings: Settings) -> bool:
    """Return whether `fsdp_config` names a file that is not at hand."""
    return bool(settings.enabled_for("fsdp_file")) and not settings.matching(r"fsdp_config\..*")
