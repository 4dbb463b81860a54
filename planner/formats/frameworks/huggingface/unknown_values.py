"""The settings of a script whose values only a run would tell, such as `$HOME/model`.

There, `UNKNOWN_PART` matches what stands for `$HOME`; its group 1 is the variable, if there is one.

A *role*, such as `model`, stands for a setting whose name differs between programs.
`settings.roles` maps it to *patterns*, which are regular expressions for those names.
"""

from typing import NoReturn

from planner.formats.frameworks.huggingface.command import (
    COMMANDS,
)
from planner.formats.frameworks.huggingface.settings import KEYS, Settings
from planner.formats.frameworks.shell.script import TRACE
from planner.formats.frameworks.shell.values import UNKNOWN_PART


def settle_unknown(settings: Settings) -> None:
    """Handle the values that only a run of the script would tell.

    An optional setting is dropped. One that the prediction needs raises `InputError`. In any
    other, the unknown part is shown as `${VARIABLE}`.
    """
    optional_roles = list(COMMANDS["optional"])
    if settings.supplied.model:
        optional_roles.append("model")
    needed_patterns = [each for role, each in settings.roles.items() if role not in optional_roles]
    needed = settings.named_by(" ".join([*needed_patterns, *KEYS["unsupported"].values()]))
    optional = settings.matching(" ".join(settings.roles.get(role, "") for role in optional_roles))

    missing = []
    for name, setting in list(settings.written.items()):
        if not UNKNOWN_PART.search(setting.value):
            continue

        # Of a path such as `$HOME/Qwen2.5-7B`, the last part is enough.
        known_end = UNKNOWN_PART.split(setting.value)[-1]
        has_known_file_name = "/" in known_end.rstrip("/")
        if name in optional:
            del settings.written[name]
        elif name in needed and not has_known_file_name:
            missing.append(name)
        else:
            settings.written[name] = setting._replace(
                value=UNKNOWN_PART.sub(r"${\1}", setting.value)
            )
    if missing:
        stop_unknown(settings, missing)


def stop_unknown(settings: Settings, names: list[str]) -> NoReturn:
    """Ask for the variables behind these settings, or for a setting itself if it has none."""
    causes: list[str] = []
    for name in names:
        causes += [variable or name for variable in UNKNOWN_PART.findall(settings.value(name))]
    options = " ".join(f"--define {cause}=VALUE" for cause in dict.fromkeys(causes))
    settings.stop(names[0], "is only known when the script runs", f"Give `{options}`, {TRACE}.")
