"""llama-swap's configuration: the swap matrix and the preload hook."""

# A *set* names models that may be loaded together; `&` means all of them, and `|` one of them. Here
# `chat` and `code` are resident, and loading `vision` or `translate` evicts `code`:
#
#     matrix:
#       vars: {m0: chat, m1: code, m2: vision, m3: translate}
#       evict_costs: {m0: 10, m1: 6, m2: 6, m3: 6}
#       sets: {resident: m0 & m1, swap1: (m2 | m3) & m0}
#     hooks:
#       on_startup: {preload: [chat, code]}

import logging
from pathlib import Path
from typing import Any

import yaml

from planner.formats.format import Format, Target
from planner.formats.model_placement.servers import Server, servers
from planner.formats.options import Options
from planner.loading.output import write_file

FORMAT = Format(
    name="llama-swap",
    summary="The `matrix` and `hooks` sections of a llama-swap configuration.",
    problems=("model_placement",),
    suffixes=(".yaml",),
    write=f"{__name__}:write",
    options={"node": "the node to export; required if the plan uses several"},
    target=Target(
        program="llama-swap",
        loaded_in=("llama-swap 0bdb3720",),
        test="test_llama_swap.py::test_replayed_waiting",
        note="Its matrix solver gives the stated waiting time; no server was started.",
    ),
)

log = logging.getLogger(__name__)


def write(result: Any, instance: Any, path: Path, options: Options) -> list[Path]:
    """Write the keys to append to a configuration; raises `CapabilityError` or `InputError`."""
    server, *other_servers = servers(result, instance, options)
    if other_servers:
        fix = f"Add the option `node={server.name}`."
        raise options.refuse("node", "each file describes one node", fix)

    alias = {model.name: f"m{index}" for index, model in enumerate(server.models)}
    load_tenths = {name: max(1, round(10 * seconds)) for name, seconds in server.load_time.items()}
    sections = {
        "matrix": {
            "vars": {short: name for name, short in alias.items()},
            "evict_costs": {alias[name]: tenths for name, tenths in load_tenths.items()},
            "sets": _sets(server, alias),
        },
        "hooks": {"on_startup": {"preload": [model.name for model in server.resident]}},
    }

    header = (
        "\n# In place of `groups`, `matrix`, `routing.router` and `hooks`. Costs are in 0.1 s.\n"
        "# Every name in `vars` must be a key of `models`; give the preloaded ones `ttl: 0`.\n"
        f"# {server.swap_summary()}\n"
    )
    _warn_of_missing_input(server)
    return write_file(path, header + yaml.safe_dump(sections, sort_keys=False))


def _sets(server: Server, alias: dict[str, str]) -> dict[str, str]:
    """Return the set of all residents, and the sets with one on-demand model each."""
    sets = {}
    if server.resident:
        sets["resident"] = " & ".join(alias[model.name] for model in server.resident)

    # On-demand models that leave the same residents loaded are alternatives in one set.
    alternatives_beside: dict[tuple[str, ...], list[str]] = {}
    for model in server.on_demand:
        staying = tuple(alias[resident.name] for resident in server.residents_beside[model.name])
        alternatives_beside.setdefault(staying, []).append(alias[model.name])

    for number, (staying, alternatives) in enumerate(alternatives_beside.items(), start=1):
        one_of = f"({' | '.join(alternatives)})"
        sets[f"swap{number}"] = " & ".join([one_of, *staying])
    return sets


def _warn_of_missing_input(server: Server) -> None:
    """Log the values that matter for llama-swap, if the instance leaves them out."""
    if untimed := [model.name for model in server.on_demand if model.load_time is None]:
        message = (
            "llama-swap starts a process for every load, which takes longer than copying the "
            "weights. Measure `load_time` for `%s` and any other model on demand."
        )
        log.warning(message, untimed[0])
    if server.node.memory and not server.node.reserved:
        log.warning("Without `reserved`, the sets fit only if each `size` includes the KV cache.")
