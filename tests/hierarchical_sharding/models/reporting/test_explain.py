"""What `planner explain` and `solve --previous` say about plans."""

import planner as pl
from planner.models.hierarchical_sharding.plan import (
    MixedPlan,
    Sharding,
    Share,
    UniformPlan,
    changes,
)
from planner.models.hierarchical_sharding.reporting.explain import explain


def sharding(shards: tuple[int, int], **more: object) -> Sharding:
    """Return a sharding with all states split alike."""
    states = dict.fromkeys(("parameters", "secondary", "gradients", "optimizer"), shards)
    return Sharding(**{**states, **more})


def test_full_memory_names_its_largest_part_and_then_the_busiest_level(build) -> None:
    instance = build(training={"microbatches": 4}, limits={"memory": "5 GB"})
    reasons = explain(instance, pl.solve(instance).plan, None)
    assert [reason.code for reason in reasons] == ["memory-binds", "collective-binds"]
    assert reasons[0].where == "model.optimizer_bytes"


def test_the_secondary_copy_can_be_the_largest_part(build, hierarchy) -> None:
    """The copy takes 2 / 2 bytes per parameter, and the optimizer 12 / 32."""
    model = {"parameters": 2**30, "unit_parameters": 0}
    instance = build(hierarchy((2, 100), (16, 10)), model=model, limits={"memory": "1.5 GiB"})
    plan = UniformPlan(sharding=sharding((2, 16), secondary=(2, 1)))
    reason = explain(instance, plan, None)[0]
    assert reason.where == "policy.secondary"
    assert "largest part is secondary (1" in reason.message


def test_slow_level_is_named(build) -> None:
    """The outer level has a tenth of the rate; ZeRO-3 spends its time there."""
    instance = build(training={"microbatches": 4})
    plan = UniformPlan(sharding=sharding((2, 2)))
    (reason,) = explain(instance, plan, None)
    assert (reason.code, reason.where) == ("collective-binds", "level1")


def test_compute_is_the_bottleneck_if_communication_is_overlapped(build) -> None:
    training = {"forward": "1 s", "backward": "2 s", "overlap": "prefetch"}
    instance = build(training=training, objective="step_time")
    codes = [reason.code for reason in explain(instance, pl.solve(instance).plan, None)]
    assert codes[0] == "compute-binds"


def test_a_plan_with_invalid_degrees_is_not_explained(build) -> None:
    assert explain(build(), UniformPlan(sharding=sharding((3, 3))), None) == []


def test_each_changed_setting_of_a_uniform_plan_counts_once() -> None:
    old = UniformPlan(sharding=sharding((2, 2)))
    assert changes(old, old) == 0
    new = UniformPlan(sharding=sharding((2, 2), gradients=(1, 1), keep=True), schedule=1)
    assert changes(old, new) == 3


def test_changes_of_a_mixed_plan_count_only_resharded_layers() -> None:
    one, other = sharding((2, 2)), sharding((1, 1))

    def plan(first: int, second: int) -> MixedPlan:
        shares = [("a", first, one), ("a", second, other)]
        return MixedPlan(shares=tuple(Share(layer=n, count=c, sharding=s) for n, c, s in shares))

    assert changes(plan(5, 5), plan(7, 3)) == 2
    assert changes(plan(5, 5), UniformPlan(sharding=one)) is None
