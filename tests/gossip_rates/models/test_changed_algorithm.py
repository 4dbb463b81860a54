"""An objective that the algorithm selected follows a new algorithm; one that was given stays."""

from repeats import ALL, repeated

import planner as pl
from planner.results.instance import instance_of

DIMAT = {
    "problem": "gossip_rates",
    "topology": {"kind": "family", "family": "path", "size": [3]},
    "algorithm": "dimat",
}


@repeated(
    ("given", "expected"), [({}, "fdla"), ({"objective": "fmmc"}, "fmmc")], quick=[1], in_ci=ALL
)
def test_every_way_of_changing_the_algorithm_gives_the_same_objective(given, expected, tmp_path):
    pl.solve(DIMAT | given).save(tmp_path / "result.json")
    stored = instance_of(pl.Result.load(tmp_path / "result.json"))
    assert stored.objective == "fmmc"
    assert pl.replace(stored, "algorithm", "dsgd").objective == expected
    assert pl.load(stored, overrides=["algorithm=dsgd"]).objective == expected
    for source in (DIMAT | given, stored):
        run = pl.study(source, axes={"algorithm": ["dsgd"]}).run(workers=1)
        assert instance_of(run[0].result()).objective == expected
