"""The method `local_search` for traffic objectives: feasible start, search, and lower bound.

The method places the experts of L layers on G GPUs with c slots per layer, for three objectives:

- `affinity` and `max_link` count the tokens that change GPU from one layer to the next, in total or
  for the costliest pair of GPUs. They get a multi-start iterated local search over the *chain* of
  all layers, and then spectral and semidefinite bounds.
- `fan_out` counts the GPUs or nodes that a token reaches. It gets a tabu search in each layer.

The searches place every expert exactly once: `gpu_of` [L, experts] gives the GPU of each. A dummy
expert without tokens stands for each empty slot. There are two optional constraints: *pins*
restrict experts to some GPUs, and the *load cap* limits the tokens of a GPU.

The constants are tuning values.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.chain import dispatch, token_locations
from planner.models.expert_placement.costs.replicas import expert_gpus
from planner.models.expert_placement.plan import into_slots
from planner.models.expert_placement.proofs.certificate import FanOutCertificate, WindowCertificate
from planner.models.expert_placement.proofs.infeasibility import overload
from planner.models.expert_placement.proofs.locality.fan_out import fan_out_bound
from planner.models.expert_placement.proofs.locality.windows import levels
from planner.models.expert_placement.proofs.peaks.layers import peak_bounds, slot_weights
from planner.models.expert_placement.proofs.pinned import pin_shortage
from planner.models.expert_placement.view import BoolArray, View, holdings
from planner.solvers.contract import Answer, Run, StopReason
from planner.solvers.expert_placement.common.answers import (
    answer_of,
    bool_option,
    effort,
    infeasible_answer,
    method,
)
from planner.solvers.expert_placement.common.pins import padded_pins
from planner.solvers.expert_placement.common.symmetry import Symmetry, relabelled
from planner.solvers.expert_placement.search.load.iterated_search import iterated_local_search
from planner.solvers.expert_placement.search.load.packing_batch import PackingBatch
from planner.solvers.expert_placement.search.traffic.assignments import (
    balanced_assignment,
    round_greedily,
)
from planner.solvers.expert_placement.search.traffic.bounds import WindowBounds
from planner.solvers.expert_placement.search.traffic.chain import LayerChain
from planner.solvers.expert_placement.search.traffic.denoising import denoise_transitions
from planner.solvers.expert_placement.search.traffic.fan_out import tabu_search
from planner.solvers.expert_placement.search.traffic.load_cap import LoadCap
from planner.solvers.expert_placement.search.traffic.restarts import (
    further_rounds,
    multi_start_search,
)

# Shares of the remaining time, if there is a time limit.
SEARCH_SHARE = 0.7  # For the search that precedes the bounds.
DENOISING_SHARE = 0.5  # Of the time for that search.
CHEAP_BOUND_SHARE = 0.35  # For the sub-graph and spectral bounds.
SDP_SHARE = 0.6  # For the semidefinite bound.
INITIAL_SOLUTION_SHARE = 0.25

INITIAL_SOLUTION_SWEEPS = 6
"""Sweeps of graduated assignment for the initial solution."""
MIN_EXPERTS_TO_DENOISE = 32
"""Experts per layer from which the option `shrinkage` is on by default, if tokens are held out."""
CAP_ITERATIONS = 400
"""Iterations of load balancing to meet the load cap, at `effort` 1."""
TABU_STEPS = 4000
"""Target number of tabu steps in one sweep over all layers."""
MAX_STALE_SWEEPS = 5
"""Sweeps over all layers without a gain after which the search for `fan_out` ends."""

_HALF_LAST_DECIMAL = 5e-06
"""Added to a number that is printed with five decimals, so that it is rounded up."""
_DENOISED_NOTE = (
    "The recorded counts were smoothed, so that the plan suits unseen tokens. The option "
    "`shrinkage=false` fits the recorded tokens more closely."
)


@method
def solve(view: View, run: Run) -> Answer:
    """Return a placement for `affinity`, `max_link` or `fan_out`, with a bound."""
    unreplicated = _without_replicas(view)
    allowed = padded_pins(unreplicated)

    # Every search needs a start within the load cap and the pins.
    caps = None
    if view.fields.limits.peak_to_average is not None:
        start_or_failure = _start_within_cap(view, run)
        if isinstance(start_or_failure, Answer):
            return start_or_failure
        gpu_of = start_or_failure
        caps = _load_caps(view, allowed)
    elif allowed is not None:
        # With zero costs, this finds any assignment that satisfies the pins.
        gpu_of = np.array([balanced_assignment(np.zeros(pins.shape), pins) for pins in allowed])
    else:
        contiguous = np.arange(unreplicated.width) // unreplicated.slots  # Such as [0, 0, 1, 1].
        gpu_of = np.tile(contiguous, (view.layers, 1))

    if view.fields.objective == "fan_out":
        return _solve_fan_out(view, gpu_of, caps, run)
    return _solve_chain(view, gpu_of, caps, run)


def initial_affinity_placement(view: View, run: Run) -> IntArray:
    """Return a fast placement [L, G, c] for `affinity`, which ignores the load cap and pins."""
    counts = _pad_to_slots(_without_replicas(view), view.profile.transitions)
    # Graduated assignment uses no symmetries of the GPUs, so none are computed.
    chain = LayerChain(counts, view.distance, Symmetry([]))
    soft = chain.graduated_assignment(
        INITIAL_SOLUTION_SWEEPS, run.rng("draft"), run.part(INITIAL_SOLUTION_SHARE)
    )
    return _full_placement(view, round_greedily(soft))


def _solve_chain(view: View, gpu_of: IntArray, caps: list[LoadCap] | None, run: Run) -> Answer:
    """Search from `gpu_of`, compute the bound, and resume the search in the remaining time."""
    unreplicated = _without_replicas(view)
    denoises = _should_denoise(view, run)
    sdp_option = bool_option(run, "sdp")
    notes = (_DENOISED_NOTE,) if denoises else ()

    def answer_with(gpu_of: IntArray) -> Answer:
        # `relabelled` renumbers interchangeable GPUs to suit any current placement.
        placed = relabelled(view, _full_placement(view, gpu_of))
        return replace(answer_of(view, placed), notes=notes)

    run.report("start", answer=answer_with(gpu_of))
    search_run = run.part(SEARCH_SHARE)

    counts = view.profile.transitions
    denoising_stop = None
    if denoises:
        counts, denoising_stop = _denoised(counts, search_run.part(DENOISING_SHARE))
    counts = _pad_to_slots(unreplicated, counts)
    chain = LayerChain(counts, view.distance, Symmetry.of(view), caps, padded_pins(unreplicated))

    has_traffic = view.layers > 1 and view.gpus > 1
    if has_traffic:
        gpu_of = multi_start_search(unreplicated, chain, gpu_of, effort(run), search_run)
    # `ended_by` is set if any stage of the search ran out of its own share of the time.
    search_stop = denoising_stop or search_run.stopping() or search_run.ended_by

    answer = _add_bound(view, answer_with(gpu_of), sdp_option, run)
    if search_stop:
        answer = replace(answer, stopped_by=search_stop)
    if not has_traffic:
        return answer

    later_solutions = further_rounds(unreplicated, chain, gpu_of, run)
    return _continue_search(answer, map(answer_with, later_solutions), run)


def _should_denoise(view: View, run: Run) -> bool:
    """Return the option `shrinkage`, or else its default."""
    requested = bool_option(run, "shrinkage")
    if requested is not None:
        return requested

    has_held_out_tokens = view.evaluation is not None
    return has_held_out_tokens and view.experts >= MIN_EXPERTS_TO_DENOISE


def _denoised(counts: FloatArray, run: Run) -> tuple[FloatArray, StopReason | None]:
    """Return the transition counts, denoised for as long as `run` has time, and its stop reason."""
    denoised = np.array([pair if run.stopping() else denoise_transitions(pair) for pair in counts])
    return denoised, run.stopping()


def _add_bound(view: View, answer: Answer, sdp_option: bool | None, run: Run) -> Answer:
    """Return the answer with a certificate, which is strengthened and reported in three stages.

    The semidefinite bound is skipped if `sdp_option` is false, and ignores its size limits if true.
    """
    # 1. The trivial bound needs no time. It is reported in case the run ends in a later stage.
    trivial_proof = WindowBounds(view, run.part(seconds=0)).certificate()
    run.report("search", answer=replace(answer, certificate=trivial_proof))

    # 2. The sub-graph and spectral bounds.
    cheap_run = run.part(CHEAP_BOUND_SHARE)
    bounds = WindowBounds(view, cheap_run)
    stopped_by = cheap_run.stopping()
    with _reserving_time_to_verify(run):
        proof = bounds.certificate()
    run.report("bound", answer=replace(answer, certificate=proof), bound=proof.bound)

    # 3. The semidefinite bound, if a gap remains.
    sdp_run = run.part(SDP_SHARE)
    has_gap = (answer.objective or 0) > proof.bound * (1 + run.budget.gap)
    if has_gap and sdp_option is not False:
        has_risen = bounds.tighten(sdp_run, at_any_size=sdp_option is True)
        if has_risen:
            with _reserving_time_to_verify(run):
                proof = bounds.certificate()
                run.report("bound", answer=replace(answer, certificate=proof), bound=proof.bound)
        stopped_by = stopped_by or sdp_run.stopping()
    return replace(answer, certificate=proof, stopped_by=stopped_by)


@contextmanager
def _reserving_time_to_verify(run: Run) -> Iterator[None]:
    """Reserve as much of the time limit for verification as the enclosed block takes.

    Verifying a certificate repeats the eigenvalue computations that build it.
    """
    begun = run.elapsed()
    yield
    run.reserve += run.elapsed() - begun


def _continue_search(answer: Answer, rounds: Iterator[Answer], run: Run) -> Answer:
    """Return the answer with the best plan of as many further `rounds` as a time limit allows.

    Without a time limit, no further round is run.
    """
    assert isinstance(answer.certificate, WindowCertificate | FanOutCertificate)
    if run.remaining() is None:
        return answer

    target = answer.certificate.bound * (1 + max(run.budget.gap, 1e-9))
    best_cost = answer.objective or 0.0
    while best_cost > target and not run.stopping():
        candidate = next(rounds, None)
        if candidate is None:
            break
        if candidate.objective is not None and candidate.objective < best_cost:
            best_cost = candidate.objective
            answer = replace(answer, plan=candidate.plan, objective=best_cost)
            run.report("search", objective=best_cost)
    return answer


def _solve_fan_out(view: View, gpu_of: IntArray, caps: list[LoadCap] | None, run: Run) -> Answer:
    """Improve each layer of `gpu_of` in place by tabu search, and repeat while time is left."""
    proof = FanOutCertificate(bound=fan_out_bound(view))
    steps_per_layer = int(np.clip(TABU_STEPS // view.layers, view.width // 2, 8 * view.width))
    allowed = padded_pins(view)
    rngs = [run.rng(f"layer {layer}") for layer in range(view.layers)]

    def current_answer() -> Answer:
        return answer_of(view, relabelled(view, into_slots(view, gpu_of)), proof)

    def sweep(steps: int) -> Answer:
        stopped_by = None
        for layer, rng in enumerate(rngs):
            if run.stopping():
                break
            # The remaining layers get equal shares of the time, and one share is left over.
            layer_run = run.part(1 / (view.layers - layer + 1))
            cap = None if caps is None else caps[layer]
            pins = None if allowed is None else allowed[layer]
            gpu_of[layer] = tabu_search(
                view, layer, gpu_of[layer], cap, pins, steps, rng, layer_run
            )
            stopped_by = stopped_by or layer_run.stopping()
        return replace(current_answer(), stopped_by=stopped_by)

    def further_sweeps() -> Iterator[Answer]:
        stale_sweeps = 0
        while stale_sweeps < MAX_STALE_SWEEPS:
            before = gpu_of.copy()
            yield sweep(steps_per_layer)
            stale_sweeps = stale_sweeps + 1 if (gpu_of == before).all() else 0

    run.report("start", answer=current_answer(), bound=proof.bound)
    answer = sweep(int(effort(run) * steps_per_layer))
    run.report("search", answer=answer, bound=proof.bound)
    return _continue_search(answer, further_sweeps(), run)


def _start_within_cap(view: View, run: Run) -> IntArray | Answer:
    """Return a `gpu_of` within the load cap and the pins, or the final answer if none is found."""
    # If the lower bound on a layer's peak load exceeds its cap, no placement exists.
    min_utilisation = peak_bounds(view) / np.maximum(view.load_cap, 1e-300)
    if min_utilisation.max() > 1 + 1e-9:
        return infeasible_answer(int(min_utilisation.argmax()))

    # Balance the loads until each layer is within the cap.
    batch = _packing_problems(view)
    start = batch.greedy()
    iterations = int(CAP_ITERATIONS * effort(run))
    placed = iterated_local_search(batch, start, view.load_cap, iterations, run)

    peaks = batch.peaks(placed)
    if (peaks > view.load_cap).any():
        return _answer_if_cap_is_missed(view, batch, peaks, run)
    return expert_gpus(placed, view.width)


def _packing_problems(view: View) -> PackingBatch:
    """Return for each layer the problem of packing its experts onto the GPUs with a low peak."""
    # The loads include the dummy experts, so no slot is spare and the packing adds no replicas.
    speed = np.tile(view.speed, (view.layers, 1))
    batch = PackingBatch(slot_weights(view), speed, view.slots, distinct=False)

    allowed = padded_pins(view)  # [L, experts, G]
    if allowed is None:
        return batch
    return replace(batch, allowed=allowed.swapaxes(1, 2))  # [L, G, experts]


def _answer_if_cap_is_missed(
    view: View, batch: PackingBatch, peaks: FloatArray, run: Run
) -> Answer:
    """Return a proof that the load cap is infeasible, or else a note on the cap that was met.

    `peaks` [L] are the lowest peak loads that the search found.
    """
    overloaded = np.flatnonzero(peaks > view.load_cap)
    for layer in overloaded.tolist():
        # `overload` returns a reason if it can show that no packing of the layer meets the cap.
        if not run.stopping() and overload(view, layer) is not None:
            return infeasible_answer(layer)

    total_loads = batch.weights[overloaded].sum(axis=1)
    peak_to_average = peaks[overloaded] * view.speed.sum() / total_loads
    feasible_cap = peak_to_average.max() + _HALF_LAST_DECIMAL
    note = (
        f"No placement within the load cap was found; one exists for a cap of {feasible_cap:.5f}."
    )
    return Answer(notes=(note,))


def _load_caps(view: View, allowed: BoolArray | None) -> list[LoadCap]:
    """Return each layer's load cap, together with its part of the pins [L, experts, G]."""
    # The margin keeps sums in another order from exceeding the cap by a rounding error.
    capacity = view.load_cap[:, None] * view.speed * (1 - 1e-13)
    caps = []
    for layer, loads in enumerate(slot_weights(view)):
        pins = None if allowed is None else allowed[layer]
        caps.append(LoadCap(loads, capacity[layer], pins))
    return caps


def _without_replicas(view: View) -> View:
    """Return the view in which every expert is placed exactly once, on as few slots as possible."""
    wants_replicas = view.fills_slots
    if not wants_replicas:
        return view

    fewest_slots = -(-view.experts // view.gpus)  # The quotient, rounded up.
    unreplicated = replace(view, slots=fewest_slots, fills_slots=False)
    if pin_shortage(unreplicated):
        # On so few slots the pinned experts do not fit their GPUs, so keep all slots.
        return replace(unreplicated, slots=view.slots)
    return unreplicated


def _pad_to_slots(view: View, counts: FloatArray) -> FloatArray:
    """Return transition counts with a dummy expert, without tokens, for each empty slot."""
    gpu_level, _ = levels(view)
    return gpu_level.padded(counts)


def _full_placement(view: View, gpu_of: IntArray) -> IntArray:
    """Return the expert in each slot [L, G, c], with replicas if the instance asks for them."""
    placed = into_slots(view, gpu_of)
    if view.fills_slots:
        _add_replicas(view, placed)
    return placed


def _add_replicas(view: View, placed: IntArray) -> None:
    """Fill the empty slots of `placed`, layer after layer, with the replicas that save most.

    Tokens on a replica's GPU need not travel to the expert, and continue from that GPU instead.
    """
    gpu_of = expert_gpus(placed, view.experts)
    counts = view.profile.transitions

    # `demand` [G, E] counts the tokens on each GPU that need each expert of the layer.
    demand = np.zeros((view.gpus, view.experts))
    for layer, slots in enumerate(placed):
        saving = _saving_per_token(view, gpu_of, layer)
        if layer == 0:
            # It is unknown where tokens start, so each expert's total load weights its savings.
            _fill_empty_slots(view, layer, slots, saving * view.profile.loads[0])
        else:
            _fill_empty_slots(view, layer, slots, saving * demand)

        # Follow the tokens to the replicas that serve them, which gives the next layer's demand.
        if layer < len(counts):
            _, served = dispatch(view, demand, slots)
            demand = token_locations(view, slots, served) @ counts[layer]


def _fill_empty_slots(view: View, layer: int, slots: IntArray, saving: FloatArray) -> None:
    """Fill each GPU's empty `slots` [G, c] with the allowed experts of highest `saving` [G, E]."""
    is_already_held = holdings(slots, view.experts)
    saving[is_already_held] = -np.inf

    for gpu, ranking in enumerate(np.argsort(-saving, axis=1)):
        if view.allowed is not None:
            ranking = ranking[view.allowed[layer, gpu, ranking]]
        is_empty = slots[gpu] < 0
        slots[gpu, is_empty] = np.resize(ranking, is_empty.sum())  # A short ranking repeats.


def _saving_per_token(view: View, gpu_of: IntArray, layer: int) -> FloatArray:
    """Return [G, E]: the distance that a replica of an expert saves a token on the same GPU."""
    counts = view.profile.transitions
    saving = np.zeros((view.gpus, view.experts))

    # The token is spared the way to the expert's own GPU.
    if layer > 0:
        saving += view.distance[:, gpu_of[layer]]

    # Its way to the next layer then starts at the replica, which may be nearer or farther.
    # `onward[g, e]` is the mean length of that way for the tokens of expert e, starting at GPU g.
    if layer < len(counts):
        tokens = counts[layer].sum(axis=1, keepdims=True)
        next_expert_probability = counts[layer] / np.maximum(tokens, 1e-300)
        onward = view.distance[:, gpu_of[layer + 1]] @ next_expert_probability.T
        onward_without_replica = onward[gpu_of[layer], np.arange(view.experts)]  # [E]
        saving += onward_without_replica - onward
    return saving
