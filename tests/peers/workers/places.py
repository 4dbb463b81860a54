"""What a rank that torchrun has started reports about the places of its peers."""

import json
import os
from pathlib import Path

from torch import distributed


def members(group):
    """Return the `NODE/GPU` of a group's members, as they send them through that group."""
    places = [None] * group.size()
    place = f"{os.uname().nodename}/{os.environ['LOCAL_RANK']}"
    distributed.all_gather_object(places, place, group)
    return " ".join(places)


def write_report(report):
    """Write this rank's report to the current folder; the names sort by rank."""
    path = Path(f"rank{distributed.get_rank():02}.report")
    path.write_text(json.dumps(report), encoding="utf-8")
