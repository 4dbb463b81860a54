"""The switches and links of a fabric that the names, ranges and patterns of its fields select.

A spine or core switch has a *position*, such as `pod0/spine1` or `spine1/core0`, and may have a
real name too. A *bare* position, such as `spine1`, stands for that switch in every pod and plane.
A real name always wins over a position, and one such as `spine01` also rules out the bare `spine1`.
"""

import functools
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from planner.models.descriptions.selection import Selection

_POSITION = re.compile(r"(spine|core)[0-9]+")
_PLANE = re.compile(r"^plane[0-9]+/")
_LEADING_ZEROS = re.compile(r"(?<=[a-z])[-_]?0*(?=[0-9]+$)")
_POD = re.compile(r"^pod[0-9]+/")


def switch_selection(names: Sequence[str], positions: Sequence[str]) -> Selection:
    """Return the selection among switches; one without a real name has its position as its name.

    If real names look like positions, a text selects by position only where it matches no name.
    """
    real_names = [name for name, position in zip(names, positions, strict=True) if name != position]
    shadowed = shadowed_by(real_names)
    bare_positions = {_bare(position) for position in positions}
    has_lookalikes = any(
        _bare(name) in bare_positions or _POSITION.fullmatch(_bare(name)) for name in real_names
    )

    aliases: defaultdict[str, list[int]] = defaultdict(list)
    fallbacks: defaultdict[str, list[int]] = defaultdict(list)
    by_position = fallbacks if has_lookalikes else aliases
    for switch, (name, position) in enumerate(zip(names, positions, strict=True)):
        in_any_plane = _PLANE.sub("", name)
        if in_any_plane != name:
            aliases[in_any_plane].append(switch)

        forms = dict.fromkeys([position, _PLANE.sub("", position), _bare(position)])
        for form in forms:
            if form not in (name, in_any_plane) and form not in shadowed:
                by_position[form].append(switch)
    return Selection(names, dict(aliases), dict(fallbacks))


def _bare(position: str) -> str:
    """Return a position without its plane and pod, and that of a core switch without its spine."""
    in_pod = _POD.sub("", _PLANE.sub("", position))
    last = in_pod.rpartition("/")[2]
    return last if _POSITION.fullmatch(last) else in_pod


def shadowed_by(real_names: Iterable[str]) -> set[str]:
    """Return the texts that a reader would take for real names, and so cannot be positions."""
    names = set(real_names)
    return names | {_LEADING_ZEROS.sub("", name.lower()) for name in names}


def in_every_pod(spine: str) -> str:
    """Return a spelling of a spine's bare position that no real name can shadow."""
    return f"pod*/{spine}"


class CoreLink(NamedTuple):
    """The links between a spine of a pod and one of its core switches, all counted from 0."""

    pod: int
    spine: int
    core: int


class ClosSwitches:
    """The switches of one plane of a leaf-spine fabric or fat-tree.

    `spines` has the bare positions, which on two tiers are the names. Methods count a spine within
    its pod, and raise the field error `hostlist-invalid` for a malformed range.
    """

    def __init__(
        self,
        leaves: Sequence[str],
        spines: Sequence[str],
        *,
        pods: int = 1,
        cores_per_spine: int = 0,
        real_names: Mapping[str, str] = {},
    ) -> None:
        self.leaves = Selection(leaves)
        self._bare_spines = spines
        self._pods = pods
        self._cores_per_spine = cores_per_spine
        self._real_names = real_names

    @functools.cached_property
    def spine_positions(self) -> list[str]:
        """The positions of the spines, pod by pod."""
        if not self._cores_per_spine:
            return list(self._bare_spines)
        return [f"pod{pod}/{spine}" for pod in range(self._pods) for spine in self._bare_spines]

    @functools.cached_property
    def core_positions(self) -> list[str]:
        """The positions of the core switches, spine by spine."""
        cores = range(self._cores_per_spine)
        return [f"{spine}/core{core}" for spine in self._bare_spines for core in cores]

    @functools.cached_property
    def spines(self) -> Selection:
        """The spines of all pods."""
        return self._selection(self.spine_positions)

    @functools.cached_property
    def cores(self) -> Selection:
        """The core switches."""
        return self._selection(self.core_positions)

    @functools.cached_property
    def above_leaves(self) -> Selection:
        """The spines of all pods, and then the core switches."""
        return self._selection(self.spine_positions + self.core_positions)

    def _selection(self, positions: list[str]) -> Selection:
        return switch_selection([self._real_names.get(each, each) for each in positions], positions)

    def pod_of(self, leaf: int) -> int:
        """Return the pod of a leaf; pods are equal runs of leaves."""
        return leaf * self._pods // len(self.leaves.labels)

    def spine_text(self, spine: int) -> str:
        """Return a text that selects a spine in every pod, and no other switch."""
        bare = self._bare_spines[spine]
        return in_every_pod(bare) if bare in self._shadowed else bare

    @functools.cached_property
    def _shadowed(self) -> set[str]:
        return shadowed_by(self._real_names.values())

    def spines_by_pod(self, spines: str) -> dict[int, list[int]]:
        """Return the selected spines of each pod that has any."""
        return self._by_pod(self.spines.of(spines))

    def _by_pod(self, switches: Iterable[int]) -> dict[int, list[int]]:
        by_pod: defaultdict[int, list[int]] = defaultdict(list)
        for switch in switches:
            pod, spine = divmod(switch, len(self._bare_spines))
            by_pod[pod].append(spine)
        return dict(by_pod)

    def leaf_links(self, leaves: str, spines: str) -> list[tuple[int, int]]:
        """Return each selected leaf with each selected spine of its pod."""
        return list(self._leaf_links(self.leaves.of(leaves), self.spines_by_pod(spines)))

    def _leaf_links(
        self, leaves: Iterable[int], spines_by_pod: Mapping[int, list[int]]
    ) -> Iterator[tuple[int, int]]:
        for leaf in leaves:
            for spine in spines_by_pod.get(self.pod_of(leaf), ()):
                yield leaf, spine

    def core_links(self, pod: int | None, spines: str, cores: int | str) -> list[CoreLink]:
        """Return the links between the selected spines and cores; an integer counts a spine's."""
        above: defaultdict[int, list[int]] = defaultdict(list)
        if isinstance(cores, str):
            for switch in self.cores.of(cores):
                spine, core = divmod(switch, self._cores_per_spine)
                above[spine].append(core)

        links = []
        for its_pod, its_spines in self.spines_by_pod(spines).items():
            if pod not in (None, its_pod):
                continue
            for spine in its_spines:
                its_cores = [cores] if isinstance(cores, int) else above[spine]
                links += [CoreLink(its_pod, spine, core) for core in its_cores]
        return links

    def leaf_links_of(self, switches: str) -> list[tuple[int, int]]:
        """Return the links to the leaves of the selected switches, as leaf and spine."""
        spine_count = len(self.spine_positions)
        spines = [switch for switch in self.above_leaves.of(switches) if switch < spine_count]
        return list(self._leaf_links(range(len(self.leaves.labels)), self._by_pod(spines)))

    def core_links_of(self, switches: str) -> list[CoreLink]:
        """Return the links between spines and cores that end at the selected switches."""
        spine_count = len(self.spine_positions)
        links = []
        for switch in self.above_leaves.of(switches):
            if switch < spine_count:
                pod, spine = divmod(switch, len(self._bare_spines))
                links += [CoreLink(pod, spine, core) for core in range(self._cores_per_spine)]
            else:
                spine, core = divmod(switch - spine_count, self._cores_per_spine)
                links += [CoreLink(pod, spine, core) for pod in range(self._pods)]
        return links


class GraphLinks:
    """The `nodes` of a general graph, and the pairs of them that a link or arc joins."""

    def __init__(self, nodes: Sequence[str], ends: Iterable[tuple[str, str]]) -> None:
        self.nodes = Selection(nodes)
        self.neighbours: defaultdict[str, dict[str, None]] = defaultdict(dict)
        for a, b in ends:
            self.neighbours[a][b] = self.neighbours[b][a] = None

    def between(self, these: str, those: str) -> list[tuple[str, str]]:
        """Return each joined pair of selected nodes once."""
        far_ends = set(self.nodes.names_of(those))
        pairs: dict[frozenset[str], tuple[str, str]] = {}
        for a in self.nodes.names_of(these):
            for b in self.neighbours[a]:
                if b in far_ends:
                    pairs.setdefault(frozenset((a, b)), (a, b))
        return list(pairs.values())

    def failures(
        self, links: Iterable[tuple[str, str, int | None]], switches: Iterable[str]
    ) -> dict[tuple[str, str], int | None]:
        """Return the `merged_failures` of links, given by their ends and count, and of switches."""
        failures: list[tuple[tuple[str, str], int | None]] = []
        for these, those, count in links:
            failures += [(pair, count) for pair in self.between(these, those)]
        for text in switches:
            failures += [(pair, None) for pair in self.between(text, "*")]

        # A pair keeps the order in which it is first named.
        ordered: dict[frozenset[str], tuple[str, str]] = {}
        return merged_failures(
            (ordered.setdefault(frozenset(pair), pair), count) for pair, count in failures
        )


def merged_failures[Link](
    failures: Iterable[tuple[Link, int | None]],
) -> dict[Link, int | None]:
    """Return how many of each pair's parallel links are down, or `None` for all of them.

    Ranges may overlap. The entry that fails the most links of a pair then counts.
    """
    merged: dict[Link, int | None] = {}
    for link, count in failures:
        earlier = merged.get(link, 0)
        merged[link] = None if count is None or earlier is None else max(count, earlier)
    return merged
