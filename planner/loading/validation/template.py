"""A problem's fields as users write them: with `cluster`, `model` and `job`, as in its template."""

import functools
import re
from collections.abc import Iterator
from typing import Any

from pydantic import BaseModel

from planner.catalog import Problem, get
from planner.loading.documents.document import from_text
from planner.loading.documents.paths import Path
from planner.loading.documents.tree import at, exists, put
from planner.loading.shared.keys import is_shared
from planner.loading.shared.sources import Descriptions
from planner.loading.validation.schema import Kind, implied_kind, kinds_at, offered_names
from planner.loading.validation.synonyms import is_synonym, is_typo, meant_field
from planner.models.base.instance import Instance

DERIVED_FROM = {"topology": "cluster", "clusters": "cluster", "links": "cluster", "training": "job"}
"""Sections of problems, and the description that a template has in their place."""

_RELATIVE = {"name", "kind", "file", "size", "count", "rate", "seed", "source", "memory", "data"}
"""Fields whose meaning depends on their section, so that they are not suggested from another."""
_BETWEEN_POOLS = re.compile("wan|(cross|inter)_?(pool|cluster|site|dc|region)")

_FLOWS_ON_GRAPH = """problem: flow_splitting
topology:
  kind: graph
  nodes: [A, B, C]
  links:    # full duplex
    - {a: A, b: B, rate: 100 Gbit/s}
    - {a: B, b: C, rate: 40 Gbit/s}
workload:
  demands:  # steady rates; transfers have `size: 1 GB` instead
    - {from: A, to: C, rate: 30 Gbit/s}
"""
_GOSSIP_ON_FAMILY = """problem: gossip_rates
algorithm: a2cid2  # sets the objective; or dadao; synchronous: dsgd, gradient_tracking, dimat
topology: {kind: family, family: torus, size: [4, 4]}  # or `family: cycle, size: [16]`, ...
"""


def _other_form(problem: Problem, data: Any) -> str:
    """Return the outline for a file whose network has another form than the template's, or ""."""
    networks = [at(data, (key,)) for key in ("topology", "network", "graph", "wan")]
    keys = {key for each in (data, *networks) if isinstance(each, dict) for key in each}
    lists_links = bool(keys & {"links", "edges", "edge_table"})
    if keys & {"cluster", "leaves", "spines"}:
        return ""
    if problem.name == "flow_splitting" and lists_links:
        return _FLOWS_ON_GRAPH
    is_named = any(isinstance(each, str) for each in networks) or keys & {"family", "type", "kind"}
    is_graph = lists_links or at(data, ("topology", "kind")) == "graph"
    return _GOSSIP_ON_FAMILY if problem.name == "gossip_rates" and is_named and not is_graph else ""


class Template:
    """The template of a problem that is nearest to a file, and the fields that it may have."""

    def __init__(self, problem: Problem, written: Any = None) -> None:
        self.problem = problem
        self._other_form = _other_form(problem, written)
        try:
            self._text = self._other_form or problem.template()
        except (OSError, TypeError, AttributeError):  # A plug-in may have no template or package.
            self._text = f"problem: {problem.name}"
        self.data = _parsed(self._text)
        self.descriptions = [key for key in self.data if is_shared(key, self.data[key], problem)]
        self.derived = {key for key, source in DERIVED_FROM.items() if source in self.descriptions}
        self.derived -= self.data.keys()

    def outline(self) -> str:
        """Return the advice to follow the template, with its lines but for title and name."""
        name = self.problem.name
        source = "" if self._other_form else f", which `planner new {name}` writes"
        head = f"`planner examples {name}` has other forms. Follow this outline{source}:"
        lines = filter(None, self._text.splitlines())
        return "\n  ".join([head, *(x for x in lines if not re.match("#|name:|schema_", x))])

    def value_at(self, path: Path) -> Any:
        """Return what the template has at a path, whichever entry or fabric that selects."""
        steps = [0 if isinstance(step, int) else step for step in path]
        if steps[:2] == ["cluster", "fabrics"] and steps[2:]:
            steps[2] = "eth"
        value = at(self.data, tuple(steps))
        if value is None and steps[:1] == ["cluster"] and steps[1:]:
            # This template describes its cluster in full, where others name one.
            return at(Template(get("flow_splitting")).data, tuple(steps))
        return value

    def has_own(self, path: Path) -> bool:
        """Return whether the template writes this field outside its descriptions."""
        is_own = bool(self.descriptions and path) and path[0] not in self.descriptions
        return is_own and self.value_at(path) is not None

    def sample(self, path: Path) -> str:
        """Return the key at `path` with the template's value, on one line; "" if it has none."""
        value = self.value_at(path)
        if value is None:
            return ""
        return _flow_style(value) if isinstance(path[-1], int) else _pair(path[-1], value)

    def kinds(self, path: Path, data: Any) -> tuple[Kind, ...]:
        """Return the types that the value at `path` of a file may have."""
        model: type[BaseModel] = self.problem.model.instance
        if path[:2] == ("cluster", "fabrics") and path[2:]:
            model = get("flow_splitting").model.instance
            data = {"topology": at(data, path[:3])}
            path = ("topology", *path[3:])
        elif path and is_shared(str(path[0]), data.get(path[0]), self.problem):
            model = Descriptions
        if not exists(data, (*path, "kind")) and (kind := implied_kind(model, path, data)):
            data = put(data, (*path, "kind"), kind)
        return kinds_at(model, path, data)

    def fields(self, path: Path, data: Any) -> list[str]:
        """Return the fields to suggest for the mapping at `path`, those of the template first."""
        names = offered_names(self.kinds(path, data))
        if not path and self.problem.expand is not None:
            names += ["cluster", *self.descriptions]
        elif path == ("model",) and "model" in self.descriptions:
            names.append("base")
        shown = self.value_at(path)
        first = [name for name in shown if name in names] if isinstance(shown, dict) else []
        ordered = dict.fromkeys(first + names)
        return sorted(ordered, key=lambda name: not path and name in Instance.model_fields)

    def meant(self, path: Path, data: Any) -> Path | None:
        """Return the path of the field that an unknown key means, or `None`."""
        parent = path[:-1]
        key = str(path[-1])
        unused = [name for name in self.fields(parent, data) if not exists(data, (*parent, name))]
        if not parent:
            unused = [name for name in unused if name not in self.derived or is_typo(key, name)]
            unused += ["schema_version", "name"]  # The loader has filled these in.
        elif at(data, (*parent, "kind")) == "graph":
            unused.append("kind")  # It has inferred this from the links.
        if beside := meant_field(path, unused):
            return (*parent, beside)
        if key in _RELATIVE:
            return None
        if parent and _BETWEEN_POOLS.match(str(parent[-1])) and is_synonym(key, ("bandwidth",)):
            key = "trunk" if "job" in self.descriptions else key
        is_entry = any(isinstance(step, int) for step in path)
        found = [
            other
            for other in self._paths((), data)
            if other[:-1] != parent and other[-1] not in _RELATIVE and is_synonym(key, other)
            # A key of a list's entry describes that entry, unless all share the hardware.
            if not is_entry or other[0] == "hardware"
        ]
        if isinstance(at(data, path), dict):
            found = [other for other in found if other[-1] == key or self.fields(other, data)]
        in_template = [other for other in found if exists(self.data, other)]
        shortest = [other for other in found if len(other) == min(map(len, found))]
        candidates = in_template or shortest
        return candidates[0] if len(candidates) == 1 else None

    def _paths(self, parent: Path, data: Any) -> Iterator[Path]:
        """Yield the fields below `parent` that a misplaced key may mean."""
        names = self.fields(parent, data)
        if parent in (("cluster", "pools"), ("cluster", "links")):
            yield from self._paths((*parent, 0), data)
        elif parent == ("cluster", "fabrics"):
            names = list(at(self.data, parent) or ())
        for name in names:
            path = (*parent, name)
            is_derived = not parent and name in self.derived
            if is_derived and (name not in data or DERIVED_FROM[name] == "job"):
                continue
            is_new = not exists(self.data, path) and not exists(data, path)
            if is_new and path == ("cluster",):
                continue
            yield path
            fields = (field for kind in self.kinds(path, data) for field in kind.fields.values())
            if is_new and any(field.is_required() for field in fields):
                continue  # Such a section is another form of the question, not a set of options.
            if not parent or parent == ("cluster",) or isinstance(at(self.data, path), dict):
                yield from self._paths(path, data)


@functools.cache
def _parsed(text: str) -> dict[str, Any]:
    return dict(from_text(text, "template.yaml").data)


def _pair(key: str, value: Any) -> str:
    return f"{key}: {_flow_style(value)}"


def _flow_style(value: Any) -> str:
    """Return a value in YAML's flow style, with only the first of a list of mappings."""
    if isinstance(value, dict):
        return "{" + ", ".join(_pair(key, inner) for key, inner in value.items()) + "}"
    if not isinstance(value, list):
        return str(value).lower() if isinstance(value, bool) else str(value)
    if value[1:] and isinstance(value[0], dict):
        return f"[{_flow_style(value[0])}, ...]"
    return "[" + ", ".join(map(_flow_style, value)) + "]"
