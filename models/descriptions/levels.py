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
    """Return the levels that split `hosts` into several groups; of equal splits, only the first."""
    chosen = frozenset(hosts)
    first_level: dict[frozenset[frozenset[str]], Level] = {}
    for level in levels:
        groups = [chosen.intersection(members) for members in level.values()]
        partition = frozenset(group for group in groups if group)
        first_level.setdefault(partition, level)
    return [level for partition, level in first_level.items() if len(partition) > 1]
