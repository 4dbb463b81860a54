"""The forms that `forms.yaml` declares, and the cases that a filled form stands for.

Each core problem has a form whose fields, by label, edit the problem's example instance:

    hierarchical_sharding:
      Model: {path: model, catalog: models}
      Nodes: {path: cluster.nodes}

A user may give a field several values. Each combination of values is a *case*.
"""

import functools
import itertools
from collections.abc import Mapping
from importlib import resources
from typing import Any

import yaml
from pydantic import Field

from planner.catalog import get
from planner.loading.documents.paths import parse_path
from planner.loading.documents.tree import at
from planner.models.base.record import Record
from planner.models.descriptions.catalog import model_catalog
from planner.models.descriptions.hardware import catalog
from planner.models.descriptions.tables import table
from planner.service.bodies import Filled

Case = dict[str, str]
"""One value for each field, by label."""


class FormField(Record):
    """A field of a form."""

    path: str
    """What it sets in the problem's example, as in `--set`; or a study's `choose` or `axes`."""
    value: str
    """What it starts with: unless declared, the first choice or the example's value."""
    choices: dict[str, Any] = Field(default={})
    """Values by label; `null` keeps the example's. A declared `catalog` adds its names."""
    hint: str = ""
    blank: str = ""
    """The placeholder of a field that may stay empty."""
    unless: dict[str, list[str]] = Field(default={})
    """It is hidden if one of these earlier fields is hidden, or has one of these values."""
    choices_unless: dict[str, dict[str, list[str]]] = Field(default={})
    """For some choices, when they are not offered, as in `unless`."""
    captions: dict[str, str] = Field(default={})
    """What the page shows beside some choices."""
    aliases: list[str] = Field(default=[])
    """Other paths by which answers and errors name it."""
    alias_values: dict[str, float] = Field(default={})
    """For some choices, about the number that an alias has instead."""
    is_count: bool = False
    """Whether it takes only a positive integer, although the instance allows more."""
    # Whether the page shows the field only once the user unfolds the further settings.
    is_folded: bool = False
    takes_file: bool = False
    """Whether an uploaded `config.json` is a further choice."""
    unit: str = "1"
    """The base unit of a limit."""
    is_adverse: bool = False
    """Whether nobody can choose among its values, so that a goal takes the worst of them."""

    @property
    def decides(self) -> bool:
        """Whether it is the goal or a limit of a study, and so no part of an instance."""
        return self.path.startswith("choose")

    @property
    def is_scenario(self) -> bool:
        """Whether its choices are scenarios, which add an axis to a study."""
        return self.path.startswith("axes.")


def example(problem: str) -> dict[str, Any]:
    """Return the data that `planner new` writes."""
    return dict(yaml.safe_load(get(problem).template()))


@functools.cache
def forms() -> dict[str, dict[str, FormField]]:
    """Return the fields of each core problem, by label."""
    catalogs = _catalogs()
    declared = yaml.safe_load(resources.files(__package__).joinpath("forms.yaml").read_bytes())

    fields_by_problem = {}
    for problem, declarations in declared.items():
        data = example(problem)
        fields_by_problem[problem] = {
            label: _field(declaration, data, catalogs)
            for label, declaration in declarations.items()
        }
    return fields_by_problem


def _catalogs() -> dict[str, list[str]]:
    """Return the names that a field offers, for each value of `catalog` in `forms.yaml`."""
    models = model_catalog()
    # The keys that each model's entry gives, or inherits from the entry named as its `base`.
    model_keys = {}
    for name, entry in models.items():
        inherited_keys = models.get(entry.get("base", ""), ())
        model_keys[name] = {*entry, *inherited_keys}

    return {
        # Only an entry with `layers` describes the shape of a transformer.
        "models": sorted(name for name, keys in model_keys.items() if "layers" in keys),
        "moe_models": sorted(
            name for name, keys in model_keys.items() if keys >= {"experts", "gated"}
        ),
        "gpus": list(catalog("gpus")),
        # Only an entry with a `pool` of nodes can be named as an instance's top-level `cluster`.
        "clusters": [name for name, entry in table("clusters").items() if "pool" in entry],
    }


def _field(
    declaration: dict[str, Any], example_data: dict[str, Any], catalogs: dict[str, list[str]]
) -> FormField:
    """Return a field of `forms.yaml` with its initial value and all its choices."""
    keys = dict(declaration)
    choices = keys.pop("choices", {})
    catalog_name = keys.pop("catalog", "")
    catalog_names = catalogs.get(catalog_name, [])
    if catalog_name == "clusters":
        keys["captions"] = {name: _node_of(name) for name in catalog_names}

    if choices:
        initial_value = next(iter(choices))
    else:
        path, _ = parse_path(keys["path"])
        example_value = at(example_data, path)
        initial_value = "" if example_value is None else str(example_value)
    keys.setdefault("value", initial_value)

    return FormField(**keys, choices=choices | {name: name for name in catalog_names})


def _node_of(cluster: str) -> str:
    """Return the GPUs in a node of a catalog's cluster, as in `8 x H100-80G`."""
    entry = table("clusters")[cluster]
    return f"{entry['pool']['gpus_per_node']} x {entry['gpu']}"


def cases_of(filled: Filled) -> list[Case]:
    """Return every combination of values, in the order of a study's cases."""
    combinations = itertools.product(*filled.values())
    return [dict(zip(filled, values, strict=True)) for values in combinations]


def form_of_case(problem: str, filled: Filled, number: int) -> Filled:
    """Return the form of case `number`, without a goal or limits; it is empty if there is none."""
    deciding = {label for label, field in forms().get(problem, {}).items() if field.decides}
    filled = {label: values for label, values in filled.items() if label not in deciding}
    combinations = itertools.product(*filled.values())
    chosen = next(itertools.islice(combinations, number, None), ())
    return {label: [value] for label, value in zip(filled, chosen, strict=False)}


def visible(problem: str, case: Mapping[str, str]) -> Case:
    """Return the values of the fields that apply to a case, with defaults for those it lacks."""
    shown: Case = {}
    for label, field in forms()[problem].items():
        if not is_hidden(field.unless, shown):
            shown[label] = case.get(label, field.value)
    return shown


def is_hidden(unless: Mapping[str, list[str]], shown: Case) -> bool:
    """Return whether a field in `unless` is not shown, or has one of the values listed for it."""
    return any(label not in shown or shown[label] in hiding for label, hiding in unless.items())


def edits(problem: str, filled: Filled) -> dict[str, str]:
    """Return the values that differ from those of the empty form."""
    defaults = {label: [field.value] for label, field in forms().get(problem, {}).items()}
    return {key: ", ".join(values) for key, values in filled.items() if values != defaults.get(key)}
