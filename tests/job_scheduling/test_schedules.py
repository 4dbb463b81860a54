"""The replay against a plain one, the bounds against all schedules, the search against a scan."""

import functools
import itertools
import math
from pathlib import Path

import numpy as np
import pytest
from random_instances.job_scheduling import draw
from reference_optima.job_scheduling import optimum
from repeats import ALL, repeated

import planner as pl
from planner.models.job_scheduling import check_certificate, evaluate, explain
from planner.models.job_scheduling.certificate import certify, min_last_end, totals
from planner.models.job_scheduling.instance import SECOND
from planner.models.job_scheduling.plan import RULES, DispatchPlan
from planner.models.job_scheduling.replay import Replay
from planner.models.job_scheduling.table import table, timeline
from planner.solvers.contract import Budget, Run
from planner.solvers.job_scheduling import methods
from planner.solvers.job_scheduling.search import Search

TWO = Path(__file__).parents[2] / "instances/job_scheduling/two_jobs.yaml"


def drawn(seed, **changes):
    return pl.load(draw(np.random.default_rng(seed)) | changes)


def two(**changes):
    return pl.load(pl.load(TWO).data() | changes)


def job(name, *stages, arrival=0):
    """Stages are (name, tasks, seconds, the one-letter names of parents)."""
    rows = [{"name": n, "tasks": k, "task_time": f"{t} s", "after": [*a]} for n, k, t, a in stages]
    return {"name": name, "arrival": f"{arrival} s", "stages": rows}


def times(stage):
    return list(stage.task_times) or [stage.task_time] * stage.tasks


def second_by_second(instance, rule, reserved=0, short_task=0):
    jobs = sorted(instance.jobs, key=lambda job: job.arrival)
    left = [{stage.name: times(stage) for stage in job.stages} for job in jobs]
    ends = [{stage.name: [] for stage in job.stages} for job in jobs]

    def path(j, stage):
        later = [s.wait + path(j, s) for s in jobs[j].stages if stage.name in s.after]
        return max(times(stage)) + max(later, default=0)

    def ready(j, stage):
        before = [math.inf if left[j][p] else max(ends[j][p]) for p in stage.after]
        return left[j][stage.name] and max([jobs[j].arrival, *before]) + stage.wait <= now

    keys = {
        "fifo": lambda j: 0,
        "fair": lambda j: sum(end > now for each in ends[j].values() for end in each),
        "shortest_work": lambda j: sum(sum(times(stage)) for stage in jobs[j].stages),
        "shortest_remaining": lambda j: sum(map(sum, left[j].values())),
    }
    keys["reserve"] = keys["shortest_remaining"]
    long_room = max(1, instance.executors * instance.cores - reserved)
    long_ends = []
    now = 0
    while any(any(each.values()) for each in left):
        offers = [(j, s) for j, job in enumerate(jobs) for s in job.stages if ready(j, s)]
        if sum(end > now for end in long_ends) >= long_room:
            first = {
                j: min((s for k, s in offers if k == j), key=lambda s, j=j: -path(j, s))
                for j, _ in offers
            }
            offers = [(j, s) for j, s in first.items() if left[j][s.name][0] <= short_task]
        if (
            offers
            and sum(map(keys["fair"], range(len(jobs)))) < instance.executors * instance.cores
        ):
            j, stage = min(offers, key=lambda o: (keys[rule](o[0]), o[0], -path(*o)))
            ends[j][stage.name].append(now + (time := left[j][stage.name].pop(0)))
            long_ends += [now + time] * (time > short_task)
        else:
            now += 1
    return [max(map(max, each.values())) * SECOND for each in ends]


def best_of_all(instance):
    """Least sum of completions and least last end: every order of tasks, each on every core."""
    tasks = [(job, s, time) for job in instance.jobs for s in job.stages for time in times(s)]

    @functools.cache
    def rest(ends, free):
        rows = list(zip(tasks, ends, strict=True))
        if all(ends):
            return sum(
                max(e for t, e in rows if t[0] is j) - j.arrival for j in instance.jobs
            ), max(ends)
        found = []
        for at, (job, stage, time) in enumerate(tasks):
            before = [e for t, e in rows if t[0] is job and t[1].name in stage.after]
            for core in range(len(free)) if all(before) and not ends[at] else ():
                end = max(free[core], max([job.arrival, *before]) + stage.wait) + time
                then = tuple(sorted((*free[:core], end, *free[core + 1 :])))
                found.append(rest((*ends[:at], end, *ends[at + 1 :]), then))
        return tuple(map(min, zip(*found, strict=True)))

    return rest((0,) * len(tasks), (0,) * instance.executors)


@repeated("rule", RULES, quick=["fifo"], in_ci=ALL)
def test_replay_is_the_plain_one(rule):
    for seed in range(60):
        instance = drawn(seed, move_delay=0)
        plan = DispatchPlan(executors=instance.executors, rule=rule)
        assert Replay(instance, plan).end == second_by_second(instance, rule), seed


@repeated("rule", [*RULES, "hold", "reserve"], quick=["fifo"], in_ci=ALL)
def test_bars_are_a_schedule_with_moves(rule):
    for seed in range(40):
        instance = drawn(seed, move_delay="2 s")
        settings = {"width": 0.5 + seed % 3, "reserved": 1 + seed % 2, "short_task": 2}
        plan = DispatchPlan(executors=instance.executors, rule=rule, **settings)
        assert_is_a_schedule(instance, plan)


def assert_is_a_schedule(instance, plan):
    """Cores that change jobs take 2 s."""
    bars, moves, total = timeline(instance, plan), 0, 0
    assert len(bars.lanes) <= instance.executors * instance.cores
    for a, b in itertools.pairwise(np.lexsort((bars.start, bars.lane))):
        if bars.lane[a] == bars.lane[b]:
            moves += (moved := bars.group[a] != bars.group[b])
            assert bars.start[b] >= bars.end[a] + 2 * moved
    for each in instance.jobs:
        own = bars.group == bars.groups.index(each.name)
        total += bars.end[own].max() - each.arrival
        for stage in each.stages:
            at, before = (
                own & np.isin(bars.details["stage"], n) for n in (stage.name, stage.after)
            )
            assert (bars.end - bars.start)[at].tolist() == times(stage)
            assert bars.start[at].min() >= bars.end[before].max(initial=each.arrival) + stage.wait
    found = evaluate(instance, plan)
    assert (found.objective.value, found.metrics["moves"]) == (total / len(bars.groups), moves)


def test_hold_keeps_a_core_over_a_narrow_stage():
    short = job("short", ("a", 2, 1, ""), ("b", 1, 1, "a"), ("c", 2, 1, "b"))
    instance = two(jobs=[short, job("long", ("a", 2, 10, ""))], move_delay="2 s")
    for rule, ends in (("hold", [3, 15]), ("shortest_remaining", [4, 16])):
        assert Replay(instance, DispatchPlan(executors=2, rule=rule)).end == [
            e * SECOND for e in ends
        ]
    assert pl.solve(instance, "best_rule").plan.rule == "hold"


@pytest.mark.exhaustive
def test_no_schedule_beats_the_bounds():
    small = (each for seed in itertools.count() if (each := drawn(seed, cores=1)).tasks <= 6)
    for instance in itertools.islice(small, 80):
        total, last = best_of_all(instance)
        own, shared, joint = totals(instance.view, instance.executors)
        assert max(own, shared) <= joint <= total * SECOND
        assert min_last_end(instance.view, instance.executors) <= last * SECOND


def best_in_start_order(instance):
    """Least sum of completions: every order of dispatch and every core, move delays included."""
    tasks = [(job, s, time) for job in instance.jobs for s in job.stages for time in times(s)]

    @functools.cache
    def rest(spans, cores):
        rows = list(zip(tasks, spans, strict=True))
        if all(spans):
            return sum(max(s[1] for t, s in rows if t[0] is j) - j.arrival for j in instance.jobs)
        found = []
        for at, (job, stage, time) in enumerate(tasks):
            parents = [s for t, s in rows if t[0] is job and t[1].name in stage.after]
            ahead = [s for t, s in rows[:at] if t[1] is stage]
            if spans[at] or not all(parents + ahead):
                continue
            ready = max([job.arrival, *(end for _, end in parents)]) + stage.wait
            for core, (free, last) in enumerate(cores):
                begin = max(free, ready, *(begin for begin, _ in ahead))
                end = begin + time + instance.move_delay * (last not in ("", job.name))
                then = tuple(sorted((*cores[:core], (end, job.name), *cores[core + 1 :])))
                found.append(rest((*spans[:at], (begin, end), *spans[at + 1 :]), then))
        return min(found)

    return rest((None,) * len(tasks), ((0, ""),) * instance.executors)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("count", "tasks"), [(12, 5), pytest.param(100, 6, marks=pytest.mark.slow)]
)
def test_small_instances_are_solved_and_proved(count, tasks):
    drawings = (drawn(seed, cores=1, move_delay=f"{seed % 2 * 2} s") for seed in itertools.count())
    small = (each for each in drawings if each.tasks <= tasks and len(each.jobs) > 1)
    for instance in itertools.islice(small, count):
        result = pl.solve(instance)
        assert result.value == best_in_start_order(instance) / len(instance.jobs)
        assert (result.status, result.bound_verified) == ("optimal", True)
        if instance.move_delay:
            assert_is_a_schedule(instance, result.plan)


def test_a_limit_between_bound_and_optimum_is_decided():
    limits = {"mean_completion": "5.5 s"}
    (why,) = pl.solve(two(limits=limits)).why
    assert "below 6 s. Raise the limit, or `executors` to at least 3" in why.message
    result = pl.solve(two(limits=limits, objective="executors", executors=50))
    assert (result.value, result.bound) == (3, 3)
    wrong = certify(two(), 2).model_copy(update={"optimum": 6.5})
    assert check_certificate(two(), wrong).violations


@pytest.mark.parametrize(
    ("steps", "rule"),
    [
        ("A scan 0, A scan 1, A sum 0", "sequence"),
        ("A scan 0, A sum 1, A scan 0, B scan 1", "sequence"),
        ("A scan 0, A scan 1, A scan 0, B scan 1", "sequence"),
        ("A scan 0, A scan 2, A sum 0, B scan 1", "sequence"),
        ("A scan 0, A scan 1, A sum 0, B sum 1", "sequence"),
        ("A scan 0, A scan 1, A sum 0, B scan 1", "fifo"),
    ],
)
def test_broken_sequences(steps, rule):
    rows = (step.split() for step in steps.split(","))
    sequence = [{"job": job, "stage": stage, "core": int(core)} for job, stage, core in rows]
    found = evaluate(two(), DispatchPlan(executors=2, rule=rule, sequence=sequence))
    assert [each.code for each in found.violations] == ["task-sequence"]


@pytest.mark.parametrize("batches", [[14], [7, 7]])
def test_long_tasks_leave_a_core_to_later_queries(batches):
    jobs = [job(f"batch{at}", ("a", tasks, 300, "")) for at, tasks in enumerate(batches)]
    jobs += [job(f"query{at}", ("a", 1, 2, ""), arrival=10 * at) for at in range(1, 6)]
    mean = (600 + 300 * (len(batches) - 1) + 5 * 2) / len(jobs)  # two waves on seven cores
    result = pl.solve(two(jobs=jobs, executors=8))
    assert result.value == pytest.approx(mean)
    assert result.status == "optimal" or len(batches) > 1
    assert (result.plan.rule, result.plan.reserved) == ("reserve", 1)
    limits = {"mean_completion": f"{mean + 5} s"}
    assert pl.solve(two(jobs=jobs, executors=50, objective="executors", limits=limits)).value == 8


@pytest.mark.exhaustive
def test_replay_with_reserved_cores_is_the_plain_one():
    for seed in range(60):
        instance = drawn(seed, move_delay=0)
        settings = {"reserved": 1 + seed % 2, "short_task": 1 + seed % 3}
        plan = DispatchPlan(executors=instance.executors, rule="reserve", **settings)
        assert Replay(instance, plan).end == second_by_second(instance, "reserve", **settings), seed


def test_first_rows_are_those_of_the_whole_replay():
    for seed in range(30):
        rows = table(drawn(seed), DispatchPlan(executors=2, rule="fair"))
        assert [c.values[0] for c in rows.head(1).columns] == [c.values[0] for c in rows.columns]


@pytest.mark.parametrize(("method", "rule"), [("auto", "shortest_remaining"), ("fair", "fair")])
def test_without_time_to_search_there_is_a_plan_and_a_bound(method, rule):
    instance = two(executors=500, jobs=[job("wide", ("a", 200_000, 1, ""))])
    result = pl.solve(instance, method, time_limit=0.001)
    assert (result.plan.rule, result.value, result.bound) == (rule, 400, pytest.approx(400))


def test_no_untried_plan_is_offered_for_a_target():
    run = Run(Budget(time_limit=0))
    assert methods.fifo.opening(two(limits={"mean_completion": "5 s"}), run) is None
    # Time for the re-check is kept back only where there is an incumbent.
    assert run.incumbent.plan is None


def test_worked_example():
    result = pl.solve(TWO)
    proof = result.certificate
    assert (proof.own_work, proof.shared, proof.joint, proof.optimum) == (4.5, 4, 5, 6)
    assert best_of_all(two())[0] == 2 * result.value == 12
    assert [each.where[:3] for each in explain(two(), result.plan, proof)] == ["75%", "25%"]


@repeated("rule", RULES, quick=["fifo"], in_ci=ALL)
def test_fewest_executors_are_those_of_a_scan(rule):
    for seed in range(15):
        instance = drawn(seed)
        totals = [Replay(instance, DispatchPlan(executors=n, rule=rule)).total for n in range(1, 9)]
        limits = {"mean_completion": f"{instance.view.mean(totals[seed % 8]) + 0.01} s"}
        result = pl.solve(drawn(seed, objective="executors", executors=8, limits=limits), rule)
        assert result.bound <= result.value == 1 + np.argmax(np.array(totals) <= totals[seed % 8])


def test_more_executors_can_end_later():
    # With a second executor both long tasks start before the short job arrives.
    jobs = [job("long", ("a", 1, 2, ""), ("b", 1, 1, ""), ("c", 2, 10, "ab"))]
    jobs += [job(f"short{n}", ("a", 1, 1, ""), arrival=3) for n in range(3)]
    limits = {"mean_completion": "8 s"}
    assert pl.solve(two(jobs=jobs, limits=limits), "fair").status == "violates_limits"
    assert pl.solve(two(jobs=jobs, limits=limits)).status == "optimal"
    assert pl.solve(two(jobs=jobs, limits=limits, objective="executors")).value == 1


@pytest.mark.exhaustive
def test_search_over_orders_finds_the_best_of_six_jobs():
    sizes = [(6, 2), (3, 2), (1, 13), (9, 1), (2, 7), (5, 3)]
    instance = two(executors=4, jobs=[job(f"j{k}", ("a", k, t, "")) for k, t in sizes])
    assert pl.solve(instance).value == optimum(instance) < pl.solve(instance, "best_rule").value


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"executors": 3}, "executors-over-limit"),
        ({"executors": 1}, "completion-over-limit"),
        ({"order": ("A", "A")}, "job-order"),
        ({"rule": "fair"}, "job-order"),
    ],
)
def test_broken_plans(changes, code):
    plan = DispatchPlan(**{"executors": 2, "rule": "order", "order": ("A", "B")} | changes)
    found = evaluate(two(limits={"mean_completion": "6 s"}), plan)
    assert {each.code for each in found.violations} == {code}


def test_a_proof_for_other_executors_claims_no_more():
    assert check_certificate(two(), certify(two(), 1)).violations[0].code == "certificate-shape"
    sizing = two(objective="executors", executors=9, limits={"mean_completion": "6 s"})
    assert check_certificate(sizing, certify(sizing, 5)).bounds == {"executors": 1}


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"objective": "executors"}, "missing-key"),
        ({"jobs": [job("j", ("a", 1, 1, "b"))]}, "job-stage-unknown"),
        ({"jobs": [job("j", ("a", 1, 1, "b"), ("b", 1, 1, "a"))]}, "job-cycle"),
        ({"jobs": [job("j", ("a", 1, 1, ""))] * 2}, "name-repeated"),
        ({"jobs": [job("j", ("a", 6_000_000, 1, ""))]}, "out-of-range"),
        ({"jobs": [{"name": "j", "stages": [{"name": "a"}]}]}, "one-of"),
    ],
)
def test_faults(changes, code):
    with pytest.raises(pl.InputError) as caught:
        two(**changes)
    assert [each.code for each in caught.value.findings] == [code]


def test_a_proof_that_depends_on_the_order_of_tasks_says_so():
    def solved(task_times, **more):
        jobs = [{"name": "a", "stages": [{"name": "s", "task_times": task_times}]}]
        result = pl.solve({"problem": "job_scheduling", "executors": 2, "jobs": jobs, **more})
        return (
            result.status,
            result.value,
            any("`task_times`" in note for note in result.provenance.notes),
        )

    assert solved(["1 s", "1 s", "2 s"]) == ("optimal", 3, True)
    assert solved(["2 s", "1 s", "1 s"]) == ("optimal", 2, False)
    limits = {"mean_completion": "2 s"}
    assert solved(["1 s", "1 s", "2 s"], limits=limits) == ("infeasible", None, True)


def test_rules_are_listed_in_the_order_of_their_printed_means():
    search = Search(two(), run=None, rules=["fifo"])
    fifo = search.best_plan
    search.totals[fifo] = 20 * SECOND
    for width, total in ((1.5, 10), (6.0, 30)):
        plan = DispatchPlan(executors=fifo.executors, rule="hold", width=width)
        search.totals[plan] = total * SECOND
    assert search._comparison_of_rules(fifo.executors).endswith("`fifo` 10 s, `hold` 5 s.")
