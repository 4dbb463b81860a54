"""Checks the user's names before they go into launch files.

Launchers paste them into shell commands, so quoting them in our files would not be enough.
"""

import ipaddress
import re
from typing import TYPE_CHECKING

from planner.loading.words import quote
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.heterogeneous_training.machines import Cluster

# Underscores are not standard, but they are common in /etc/hosts and in ssh aliases.
_LABEL = r"(?!-)[A-Za-z0-9_-]{1,63}(?<!-)"
_HOST = re.compile(rf"{_LABEL}(\.{_LABEL})*\.?")
_WORD = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.:+/@-]*")


def host_name(cluster: "Cluster", at: int, node: int) -> str:
    """Return the host of a node of `clusters[at]`; raises `CapabilityError` for an invalid one."""
    host = cluster.hosts[node] if cluster.hosts else f"{cluster.name}-{node}"
    if is_host_name(host):
        return host
    if cluster.hosts:
        fix = f"Correct `clusters[{at}].hosts[{node}]`"
    else:
        fix = f"It comes from the cluster's name: list the real names in `clusters[{at}].hosts`"
    raise CapabilityError(
        f"{quote(host)} is not a host name (ASCII letters, digits, `_`, and `-` or `.` between "
        f"them) or an IP address. {fix} and solve again."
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
