"""Checks the user's names before they go into launch files.

Launchers paste them into shell commands, so quoting them in our files would not be enough.
"""

import ipaddress
import re
import urllib.parse
from collections.abc import Iterator
from typing import TYPE_CHECKING

from planner.formats.fabrics.hosts import listed_hosts
from planner.formats.options import Options
from planner.loading.words import quote
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.heterogeneous_training.input.machines import Cluster

# Underscores are not standard, but they are common in /etc/hosts and in ssh aliases.
_LABEL = r"(?!-)[A-Za-z0-9_-]{1,63}(?<!-)"
_HOST = re.compile(rf"{_LABEL}(\.{_LABEL})*\.?")
_WORD = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.:+/@-]*")


def by_pool(options: Options, option: str, pools: list[str]) -> dict[str, str]:
    """Return the values of an option such as `a=X b=Y`; a value without a pool is for all."""
    text = " ".join(options.text(option, "").split())

    # Splitting `Z a=X b=Y` gives ["Z", "a", "X", "b", "Y"].
    common_value, *names_and_values = re.split(r"(?:^|[ ,;]+)([^ ,;=]+)=", text)
    names, values = names_and_values[::2], names_and_values[1::2]
    if len(set(names)) < len(names) or not set(names) <= set(pools):
        fix = f"Write `POOL=VALUE` at most once for each of {', '.join(map(quote, pools))}."
        raise options.refuse(option, "a pool is unknown or repeated", fix)

    defaults = dict.fromkeys(pools, common_value) if common_value else {}
    return defaults | dict(zip(names, values, strict=True))


def with_hosts(
    pools: "dict[str, Cluster]", used: dict[str, int], options: Options
) -> "Iterator[tuple[str, Cluster]]":
    """Yield the pools that the option `hosts` names, with hosts for at least the `used` nodes."""
    for name, text in by_pool(options, "hosts", list(pools)).items():
        hosts = tuple(listed_hosts(options, "hosts", text))
        has_valid_count = used[name] <= len(hosts) <= pools[name].nodes
        if not has_valid_count or not all(map(is_host_name, hosts)):
            sizes = ", ".join(f"{nodes} of {quote(pool)}" for pool, nodes in used.items() if nodes)
            fix = f"List the job's nodes of each pool ({sizes}), as in `a=gpu[01-04] b=gpu[11-18]`."
            fix += " A host file is given at launch instead, as `HOSTFILE=FILE`."
            raise options.refuse("hosts", f"{quote(text)} does not fit {quote(name)}", fix)
        yield name, pools[name].model_copy(update={"hosts": hosts})


def host_name(cluster: "Cluster", at: int, node: int) -> str:
    """Return the host of a node of `clusters[at]`, or a placeholder that no host can be called."""
    if not cluster.hosts:
        return f"<{urllib.parse.quote(cluster.name)}:{node}>"
    if is_host_name(host := cluster.hosts[node]):
        return host
    raise CapabilityError(
        f"{quote(host)} is not a host name (ASCII letters, digits, `_`, and `-` or `.` between "
        f"them) or an IP address. Correct `clusters[{at}].hosts[{node}]` and solve again."
    )


def is_host_name(name: str) -> bool:
    """Return whether a name is a host name or an IP address."""
    return bool(_HOST.fullmatch(name)) or _is_ipv6(name)


def check_word(name: str, field: str) -> None:
    """Raise `CapabilityError` if a shell or a launcher would misread the name in `field`."""
    if not _WORD.fullmatch(name):
        raise CapabilityError(
            f"{quote(name)} is not safe in a shell command. Change {field} to ASCII letters, "
            "digits and `_.:+/@-`, starting with a letter or digit, and solve again."
        )


def _is_ipv6(host: str) -> bool:
    try:
        return ipaddress.IPv6Address(host).scope_id is None  # A scope may hold any text.
    except ValueError:
        return False
