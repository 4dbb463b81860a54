"""Write the long instances of model placement: `python -m instances.generators.model_placement`."""

from pathlib import Path
from typing import Any

from benchmarks.subjects.inference.model_placement import fleet
from planner.formats.yaml_writer import write_instance

FOLDER = Path(__file__).parents[1] / "model_placement"


def _write(name: str, description: str, source: str, **fields: Any) -> None:
    head = {"problem": "model_placement", "schema_version": 2, "name": name}
    about = {"description": description, "source": f"{source}; generators/model_placement.py"}
    write_instance(fields | head | about, FOLDER / f"{name}.yaml")


if __name__ == "__main__":
    tail = fleet(100, 8, 0.5)
    _write(
        "long_tail",
        "100 models at rates ~ 1/rank; half of the bytes fit.",
        "Made up",
        models=tail["models"],
        nodes=tail["nodes"],
    )
    _write(
        "experts_on_dgx",
        "150 equally popular experts and a router on a DGX A100.",
        "Sizes and bandwidth of SambaNova SN40L, arXiv 2405.07518, section VI",
        models=[{"name": f"e{at}", "size": "13.48 GB", "rate": "0.01 Hz"} for at in range(150)],
        nodes=[
            {"name": "dgx", "memory": "640 GB", "reserved": "13.48 GB", "load_bandwidth": "32 GB/s"}
        ],
    )
