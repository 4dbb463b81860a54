"""The method `local_search` for traffic objectives: feasible start, search, and lower bound.

`affinity` and `max_link` use a multi-start iterated local search with spectral and semidefinite
bounds; `fan_out` uses a tabu search in each layer. The searches place every expert once, as
`gpu_of` [layers, experts]. Replicas are added greedily afterwards.
"""

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.expert_placement.costs.objectives import dispatch, expert_gpus, token_locations
from planner.models.expert_placement.plan import into_slots
from planner.models.expert_placement.proofs.certificate import FanOutCertificate, WindowCertificate
from planner.models.expert_placement.proofs.infeasibility import overload
from planner.models.expert_placement.proofs.locality import fan_out_bound, levels
from planner.models.expert_placement.proofs.peaks import peak_bounds, slot_weights
from planner.models.expert_placement.proofs.pinned import pin_shortage
from planner.models.expert_placement.view import View, holdings
from planner.solvers.contract import Answer, Run
from planner.solvers.expert_placement.common.answers import (
    answer_of,
    bool_option,
    effort,
    infeasible_answer,
    method,
)
from planner.solvers.expert_placement.common.pins import slot_mask
from planner.solvers.expert_placement.common.symmetry import Symmetry, relabelled
from planner.solvers.expert_placement.search.load import swaps
from planner.solvers.expert_placement.search.traffic.bounds import WindowBounds
from planner.solvers.expert_placement.search.traffic.chain import (
    LayerChain,
    balanced_assignment,
    denoise_transitions,
    round_greedily,
)
from planner.solvers.expert_placement.search.traffic.fan_out import tabu_search
from planner.solvers.expert_placement.search.traffic.load_cap import LoadCap
from planner.solvers.expert_placement.search.traffic.restarts import (
    further_rounds,
    multi_start_search,
)

FIRST_SEARCH = 0.7
"""Share of a time limit that the search may take before the bounds."""
STALE_SWEEPS = 5
"""Sweeps over all layers without a gain after which the search for `fan_out` ends."""
_DENOISED_NOTE = (
    "The recorded counts were smoothed, so that the plan suits unseen tokens. The option "
    "`shrinkage=false` fits the recorded tokens more closely."
)
FIRST_BOUND_SHARE = 0.35
"""Share of the remaining time for the sub-graph and spectral bounds."""
SDP_SHARE = 0.6
"""Share of the remaining time for the semidefinite bound."""
MIN_EXPERTS_TO_DENOISE = 32
"""Experts per layer from which `shrinkage` is on by default, if tokens are held out."""
CAP_ITERATIONS = 400
"""Iterations of load balancing to meet the load cap, at `effort` 1."""
TABU_STEPS = 4000
"""Target number of tabu steps in one sweep over all layers."""


@method
def solve(view: View, run: Run) -> Answer:
    """Return a placement for `affinity`, `max_link` or `fan_out`, with a bound."""
    unreplicated = _without_replicas(view)
    gpu_of, caps = (
        np.tile(np.arange(unreplicated.width) // unreplicated.slots, (view.layers, 1)),
        None,
    )
    allowed = slot_mask(unreplicated)
    if view.fields.limits.peak_to_average is not None:
        packed = _start_within_cap(view, run)
        if isinstance(packed, Answer):
            return packed
        capacity = view.load_cap[:, None] * view.speed * (1 - 1e-13)
        gpu_of = packed
        caps = [
            LoadCap(loads, capacity[layer], None if allowed is None else allowed[layer])
            for layer, loads in enumerate(slot_weights(view))
        ]
    elif allowed is not None:
        gpu_of = np.array([balanced_assignment(np.zeros(mask.shape), mask) for mask in allowed])
    if view.fields.objective == "fan_out":
        return _solve_fan_out(view, gpu_of, caps, run)
    return _solve_chain(view, gpu_of, caps, run)


def _solve_chain(view: View, gpu_of: IntArray, caps: list[LoadCap] | None, run: Run) -> Answer:
    """Search from `gpu_of`, compute the bound, and resume the search in the remaining time."""
    unreplicated = _without_replicas(view)
    shrinks, sdp = bool_option(run, "shrinkage"), bool_option(run, "sdp")
    if shrinks is None:
        shrinks = view.evaluation is not None and view.experts >= MIN_EXPERTS_TO_DENOISE

    def answer_with(gpu_of: IntArray) -> Answer:
        placed = into_slots(view, gpu_of)
        placed = relabelled(view, _add_replicas(view, placed) if view.fills_slots else placed)
        return replace(answer_of(view, placed), notes=(_DENOISED_NOTE,) if shrinks else ())

    run.report("start", answer=answer_with(gpu_of))
    sub_run, stopped = run.part(FIRST_SEARCH), None
    counts = view.profile.transitions
    if shrinks:
        early = sub_run.part(0.5)
        counts = np.array(
            [matrix if early.stopping() else denoise_transitions(matrix) for matrix in counts]
        )
        stopped = early.stopping()
    counts = levels(unreplicated)[0].padded(counts)
    chain = LayerChain(counts, view.distance, Symmetry.of(view), caps, slot_mask(unreplicated))
    has_choice = view.layers > 1 and view.gpus > 1
    if has_choice:
        gpu_of = multi_start_search(unreplicated, chain, gpu_of, effort(run), sub_run)
    stopped = stopped or sub_run.stopping() or sub_run.ended_by
    answer = _add_bound(view, answer_with(gpu_of), sdp, run)
    answer = replace(answer, stopped_by=stopped or answer.stopped_by)
    if not has_choice:
        return answer
    return _continue_search(
        answer, map(answer_with, further_rounds(unreplicated, chain, gpu_of, run)), run
    )


def _add_bound(view: View, answer: Answer, sdp: bool | None, run: Run) -> Answer:
    """Return the answer with the window bounds; `sdp` is the option."""
    run.report(
        "search",
        answer=replace(answer, certificate=WindowBounds(view, run.part(seconds=0)).certificate()),
    )
    # The eigenvalues are computed here, for the certificate, and in its verification.
    sub_run = run.part(FIRST_BOUND_SHARE)
    windows = WindowBounds(view, sub_run)
    stopped, begun = sub_run.stopping(), run.elapsed()
    proof = windows.certificate()
    run.reserve += run.elapsed() - begun
    run.report("bound", answer=replace(answer, certificate=proof), bound=proof.bound)
    sub_run = run.part(SDP_SHARE)
    if sdp is not False and (answer.objective or 0) > proof.bound * (1 + run.budget.gap):
        if windows.tighten(sub_run, at_any_size=bool(sdp)):
            begun = run.elapsed()
            proof = windows.certificate()
            run.report("bound", answer=replace(answer, certificate=proof), bound=proof.bound)
            run.reserve += run.elapsed() - begun
        stopped = stopped or sub_run.stopping()
    return replace(answer, certificate=proof, stopped_by=stopped)


def _continue_search(answer: Answer, rounds: Iterator[Answer], run: Run) -> Answer:
    """Return the answer with the best plan of as many `rounds` as a time limit allows."""
    assert isinstance(answer.certificate, WindowCertificate | FanOutCertificate)
    target = answer.certificate.bound * (1 + max(run.budget.gap, 1e-9))
    best_cost = answer.objective or 0.0
    while run.remaining() is not None and best_cost > target and not run.stopping():
        candidate = next(rounds, None)
        if candidate is None:
            break
        if candidate.objective is not None and candidate.objective < best_cost:
            best_cost = candidate.objective
            answer = replace(answer, plan=candidate.plan, objective=best_cost)
            run.report("search", objective=best_cost)
    return answer


def initial_affinity_placement(view: View, run: Run) -> IntArray:
    """Return a fast placement [L, G, c] for `affinity`, which ignores the load cap."""
    counts = levels(_without_replicas(view))[0].padded(view.profile.transitions)
    chain = LayerChain(counts, view.distance, Symmetry([]))
    placed = into_slots(
        view, round_greedily(chain.graduated_assignment(6, run.rng("draft"), run.part(0.25)))
    )
    return _add_replicas(view, placed) if view.fills_slots else placed


def _without_replicas(view: View) -> View:
    """Return the view in which every expert is placed exactly once."""
    if not view.fills_slots:
        return view
    unreplicated = replace(view, slots=-(-view.experts // view.gpus), fills_slots=False)
    # Pins may need the slots of the replicas on some GPUs.
    return replace(unreplicated, slots=view.slots) if pin_shortage(unreplicated) else unreplicated


def _start_within_cap(view: View, run: Run) -> IntArray | Answer:
    """Return an assignment within the load cap, or the final answer if none is found."""
    utilisation = peak_bounds(view) / np.maximum(view.load_cap, 1e-300)
    if utilisation.max() > 1 + 1e-9:
        return infeasible_answer(int(utilisation.argmax()))
    batch = swaps.PackingBatch(
        slot_weights(view), np.tile(view.speed, (view.layers, 1)), view.slots, distinct=False
    )
    if (allowed := slot_mask(view)) is not None:
        batch = replace(batch, allowed=allowed.swapaxes(1, 2))
    placed = swaps.iterated_local_search(
        batch, batch.greedy(), view.load_cap, int(CAP_ITERATIONS * effort(run)), run
    )
    over = np.flatnonzero(batch.peaks(placed) > view.load_cap)
    if not len(over):
        return expert_gpus(placed, view.width)
    for layer in over.tolist():
        if not run.stopping() and overload(view, layer) is not None:
            return infeasible_answer(layer)
    ratio = (batch.peaks(placed)[over] * view.speed.sum() / batch.weights[over].sum(axis=1)).max()
    note = (
        f"No placement within the load cap was found; one exists for a cap of {ratio + 5e-06:.5f}."
    )
    return Answer(notes=(note,))


def _solve_fan_out(view: View, gpu_of: IntArray, caps: list[LoadCap] | None, run: Run) -> Answer:
    """Partition each layer by tabu search, and repeat while a time limit allows."""
    proof = FanOutCertificate(bound=fan_out_bound(view))
    usual_steps = int(np.clip(TABU_STEPS // view.layers, view.width // 2, 8 * view.width))
    allowed = slot_mask(view)
    rngs = [run.rng(f"layer {layer}") for layer in range(view.layers)]

    def current() -> Answer:
        return answer_of(view, relabelled(view, into_slots(view, gpu_of)), proof)

    def sweep(steps: int) -> Answer:
        stopped = None
        for layer, rng in enumerate(rngs):
            if run.stopping():
                break
            sub_run = run.part(1 / (view.layers - layer + 1))
            cap = caps[layer] if caps else None
            pins = None if allowed is None else allowed[layer]
            gpu_of[layer] = tabu_search(view, layer, gpu_of[layer], cap, pins, steps, rng, sub_run)
            stopped = stopped or sub_run.stopping()
        return replace(current(), stopped_by=stopped)

    def sweeps() -> Iterator[Answer]:
        stale = 0
        while stale < STALE_SWEEPS:
            before = gpu_of.copy()
            yield sweep(usual_steps)
            stale = stale + 1 if (gpu_of == before).all() else 0

    run.report("start", answer=current(), bound=proof.bound)
    answer = sweep(int(effort(run) * usual_steps))
    run.report("search", answer=answer, bound=proof.bound)
    return _continue_search(answer, sweeps(), run)


def _add_replicas(view: View, placed: IntArray) -> IntArray:
    """Fill the empty slots, layer after layer, with the replicas that save most.

    Tokens on a replica's GPU need not travel to the expert, and continue from that GPU instead.
    """
    gpu_of, counts = expert_gpus(placed, view.experts), view.profile.transitions
    demand = np.zeros((view.gpus, view.experts))
    for layer, slots in enumerate(placed):
        saving = view.distance[:, gpu_of[layer]] if layer > 0 else np.zeros_like(demand)
        if layer < len(counts):
            next_expert = counts[layer] / np.maximum(
                counts[layer].sum(axis=1, keepdims=True), 1e-300
            )
            onward = view.distance[:, gpu_of[layer + 1]] @ next_expert.T
            saving += onward[gpu_of[layer], np.arange(view.experts)] - onward
        saving *= demand if layer else view.profile.loads[0]
        saving[holdings(slots, view.experts)] = -np.inf
        for gpu, ranking in enumerate(np.argsort(-saving, axis=1)):
            is_empty = slots[gpu] < 0
            usable = ranking if view.allowed is None else ranking[view.allowed[layer, gpu, ranking]]
            slots[gpu, is_empty] = np.resize(usable, is_empty.sum())
        if layer < len(counts):
            taken = dispatch(view, demand, slots)[1]
            demand = token_locations(view, slots, taken) @ counts[layer]
    return placed
