"""The values of the training form as the arguments of `planner train`.

`values` holds the filled fields by their `path` in `forms.yaml`. Most paths are names of arguments.
The others are:

    gpu1, count1, price1   type, count and price of the first GPUs; likewise with 2 and 3
    most                   for a sizing, which asks how many GPUs to use: the largest count
    adapter, rank          `lora` or `qlora`, and its rank
    has_rooms              whether the first GPU type and the others stand in two separate rooms
"""

from typing import Any

from planner.api.training.question import read_prices
from planner.loading.documents.document import from_data, from_text
from planner.loading.shared.gpus import cluster_of, read_gpus
from planner.loading.validation.records import validate_record
from planner.models.base.errors import refuse
from planner.service.bodies import Files
from planner.service.forms import example
from planner.service.training import posed
from planner.service.training_bodies import SizingBody

TRAINING = "heterogeneous_training"
_FIXES = {
    "--tokens": "Fill in Training tokens, as in `2T`, or clear Deadline.",
    "--cluster": "Plan for each vendor separately.",
    "NAME:COUNT": "Write a number of GPUs, as in `64`.",
    "H100:8..256": "Give at least as many in Up to as the count of each GPU type.",
    "H100=2.5": "Write a positive number without a currency, as in `2.5`.",
    "under this name": "Give a price for every GPU type, or for none.",
}
"""The form's own fix, by a text that identifies the command line's fix."""


def form_fix(fix: str) -> str:
    """Return a suggested fix in terms of the form, if it quotes the command line's syntax."""
    for syntax, replacement in _FIXES.items():
        if syntax in fix:
            return replacement
    return fix


def arguments(values: dict[str, Any], files: Files) -> SizingBody:
    """Return the arguments of `planner train` for a form; raises `InputError`."""
    given = {key: value for key, value in values.items() if key in SizingBody.model_fields}
    gpus, prices = _gpus_and_prices(values)
    given |= {"gpus": gpus, "price": prices or None, "files": files}
    if "adapter" in values:
        given[values["adapter"]] = values["rank"]

    _, body = validate_record(from_data(given), SizingBody)
    return body


def _gpus_and_prices(values: dict[str, Any]) -> tuple[str, str]:
    """Return texts such as `H100:16,A100:8` and `H100=2.5,A100=1`; a sizing has `H100:16..128`."""
    range_end = f"..{values['most']}" if "most" in values else ""
    gpus: list[str] = []
    prices: dict[str, Any] = {}
    for number in (1, 2, 3):
        gpu_type = values.get(f"gpu{number}")
        if not gpu_type:
            continue

        count = values[f"count{number}"]
        if range_end and not isinstance(count, int):  # `2x4..8` would vary the GPUs per node.
            message = "a sizing starts from a number of GPUs"
            raise refuse("gpus-invalid", message, "Write it as in `8`.", f"count{number}")
        gpus.append(f"{gpu_type}:{count}{range_end}")

        price = values.get(f"price{number}")
        if price is not None and prices.setdefault(gpu_type, price) != price:
            raise refuse("one-of", f"{gpu_type} has two prices", "Give one for each GPU type.")
    return ",".join(gpus), ",".join(f"{name}={price}" for name, price in prices.items())


def training_data(values: dict[str, Any], files: Files) -> tuple[dict[str, Any], tuple[str, ...]]:
    """Return the data of the instance, and notes on its model; raises `InputError`."""
    body = arguments(values, files)
    file = posed(body)
    data = from_text(file.instance, file.file_name).data
    if values.get("has_rooms"):
        data["cluster"]["pools"] = _pools_in_two_rooms(body)
    return data, file.notes


def _pools_in_two_rooms(body: SizingBody) -> list[dict[str, Any]]:
    """Return the pools of nodes, with the first GPU type in one room and the others in another."""
    price = {"price": read_prices(body.price)} if body.price else {}

    # The example instance has one pool in each room, which supplies the room's name and NICs.
    rooms = example(TRAINING)["cluster"]["pools"]
    gpus_by_room = body.gpus.split(",", maxsplit=1)
    pools = []
    for room, gpus in zip(rooms, gpus_by_room, strict=True):
        for pool in cluster_of(read_gpus(gpus))["pools"]:
            name = f"{room['name']}_{pool['name']}"
            pools.append(pool | price | {"name": name, "nics": room["nics"]})
    return pools
