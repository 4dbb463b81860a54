"""Levels of a tree: partitions of the hosts into named groups, such as pods or leaves."""

from collections.abc import Collection, Iterable, Mapping

Level = dict[str, list[str]]
"""The hosts of each group."""


def group_of(level: Mapping[str, Iterable[str]]) -> dict[str, str]:
    """Return the group of each host."""
    return {host: name for name, hosts in level.items() for host in hosts}


def level_of(groups: Mapping[str, str]) -> Level:
    """Return the hosts of each group, from the group of each host."""
    level: Level = {}
    for host, name in groups.items():
        level.setdefault(name, []).append(host)
    return level


def dividing(levels: Iterable[Level], hosts: Collection[str]) -> list[Level]:
    """Return the levels that divide some hosts; of those that divide them alike, the first."""
    chosen = frozenset(hosts)
    distinct: dict[frozenset[frozenset[str]], Level] = {}
    for level in levels:
        parts = frozenset(filter(None, map(chosen.intersection, level.values())))
        distinct.setdefault(parts, level)
    return [level for parts, level in distinct.items() if len(parts) > 1]
