"""The servers that the options `hosts` and `hostfile` select, and host lists in Slurm's form."""

from collections import defaultdict
from collections.abc import Collection
from pathlib import Path

from pydantic_core import PydanticCustomError

from planner.formats.options import Options
from planner.formats.source import Source
from planner.loading.words import quote, suggest
from planner.models.base.field_errors import fix_of
from planner.models.descriptions.hostlist import expand_hostlist, hostlist

HOST_OPTIONS = {
    "hosts": "the job's servers as a Slurm host list, such as gpu[01-16] (default: all)",
    "hostfile": "a file with the job's servers in rank order, one per line, instead of `hosts`",
}


def selected_hosts(options: Options, known: Collection[str]) -> dict[str, str]:
    """Return the user's name of each selected server by its name in `known`, in the user's order.

    It is empty without `hosts` and `hostfile`. Names match regardless of case and domain, unless
    that is ambiguous. Raises `InputError` (`option-value`).
    """
    if "hosts" in options and "hostfile" in options:
        raise options.refuse("hostfile", "`hosts` is given too", "Keep one of them.")
    option = "hostfile" if "hostfile" in options else "hosts"
    if option not in options:
        return {}

    known_by_short_name = defaultdict(list)
    for name in known:
        known_by_short_name[_short_name(name)].append(name)

    selected: dict[str, str] = {}
    unknown = []
    for name in listed_hosts(options, option, options.text(option, "")):
        matches = known_by_short_name.get(_short_name(name), [])
        if name in matches:
            matches = [name]  # The exact spelling is never ambiguous.

        if not matches:
            unknown.append(name)
        elif len(matches) > 1:
            message = f"{quote(name)} can mean {quote(matches[0])} or {quote(matches[1])}"
            raise options.refuse(option, message, "Write the full name.")
        elif matches[0] in selected:
            raise options.refuse(option, f"{quote(name)} is listed twice", "List it once.")
        else:
            selected[matches[0]] = name

    if unknown:
        message = f"the file has no server {quote(hostlist(unknown))}"
        raise options.refuse(option, message, suggest(unknown[0], list(known), "servers"))
    if not selected:
        raise options.refuse(option, "no server is listed", "List the job's servers.")
    return selected


def _short_name(name: str) -> str:
    """Return a host name in lower case and without its domain; an IP address stays whole."""
    is_address = name.replace(".", "").isdecimal()
    return name if is_address else name.partition(".")[0].casefold()


def listed_hosts(options: Options, option: str, text: str) -> list[str]:
    """Return the names in a value of `hosts` or `hostfile`; raises `InputError`."""
    if option == "hostfile":
        # Launchers repeat a host for each task, or add `slots=8` or `:8`.
        hosts = (words[0].partition(":")[0] for _, words in Source(Path(text)).lines())
        text = ",".join(dict.fromkeys(hosts))
    try:
        return expand_hostlist(text)
    except PydanticCustomError as error:
        raise options.refuse(option, error.message(), fix_of(error)) from None
