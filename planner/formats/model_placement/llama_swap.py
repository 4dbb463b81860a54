"""llama-swap's configuration: the swap matrix and the preload hook."""

import math
from pathlib import Path
from typing import Any

import yaml

from planner.formats.format import Format
from planner.formats.model_placement.servers import Server, servers
from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError
from planner.models.model_placement.instance import Model

FORMAT = Format(
    name="llama-swap",
    summary="The `matrix` and `hooks` of a llama-swap configuration.",
    problems=("model_placement",),
    suffixes=(".yaml",),
    write=f"{__name__}:write",
    options={"node": "Name of the node to write, where several are in use."},
)


def write(result: Any, instance: Any, path: Path, options: Options) -> list[Path]:
    """Write the keys to append to a configuration; raises `CapabilityError` or `InputError`."""
    (name, server), *others = servers(result, instance, options).items()
    if others:
        raise options.refuse("node", "a file is for one node", f"Add `--option node={name}`.")
    short = {model.name: f"m{at}" for at, model in enumerate(server.models)}
    guests: dict[tuple[str, ...], list[str]] = {}
    for model in server.on_demand:
        beside = tuple(short[each.name] for each in _beside(server, model))
        guests.setdefault(beside, []).append(short[model.name])
    preload = [model.name for model in server.resident]
    sets = {"resident": " & ".join(short[each] for each in preload)} if preload else {}
    for at, (beside, either) in enumerate(guests.items(), start=1):
        sets[f"swap{at}"] = " & ".join([f"({' | '.join(either)})", *beside])
    view = instance.view
    load = zip(view.models, view.load_time[:, view.kind[view.nodes.index(name)]], strict=True)
    costs = {short[each]: max(1, round(10 * seconds)) for each, seconds in load if each in short}
    matrix = {
        "vars": {key: each for each, key in short.items()},
        "evict_costs": costs,
        "sets": sets,
    }
    keys = {"matrix": matrix, "hooks": {"on_startup": {"preload": preload}}}
    head = "\n# In place of `groups`, `matrix`, `routing.router` and `hooks`. Costs are in 0.1 s.\n"
    return write_file(path, head + yaml.safe_dump(keys, sort_keys=False))


def _beside(server: Server, guest: Model) -> list[Model]:
    """Return the residents that stay while a model on demand runs."""
    node, kept = server.node, [guest]
    free = (node.memory or math.inf) - node.reserved - (guest.size or 0)
    for model in server.resident:
        if (model.size or 0) <= free and len(kept) != node.slots:
            kept.append(model)
            free -= model.size or 0
        elif model.pinned or model.replicas:
            message = f"`{guest.name}` does not fit beside the pinned `{model.name}`"
            raise CapabilityError(f"{message}; unpin that, or plan with `spare` room")
    return kept[1:]
