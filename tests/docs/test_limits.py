"""The limits that the manual states as numbers equal their constants."""

import pytest
from pages import ROOT

from planner.api.sharding_alternatives import changes
from planner.api.training.diagnosing import lighter_jobs
from planner.models.entanglement_scheduling.costs import route_sizing
from planner.models.entanglement_scheduling.proofs.diagnosis import cutoffs
from planner.models.expert_placement.costs import sglang_settings
from planner.models.flow_splitting.evaluation import fluid, job_replay
from planner.models.flow_splitting.evaluation.simulation import pooling
from planner.solvers.expert_placement.common import margins
from planner.solvers.expert_placement.reporting import slots
from planner.solvers.flow_splitting.baselines import queue_pairs
from planner.solvers.flow_splitting.common import even_subflows, fair_time
from planner.solvers.flow_splitting.reporting import fair_sharing, uneven_flows
from planner.solvers.flow_splitting.search.graph import state
from planner.solvers.gossip_rates.reporting import headline, replay, upgrade_gains
from planner.solvers.gossip_rates.search.edges import fewer_links
from planner.solvers.gossip_rates.search.rounds import cycle, matching_rounds
from planner.solvers.heterogeneous_training.search.layouts import parameters
from planner.solvers.hierarchical_sharding.common import uniform_optimum


def percent(share):
    return f"{100 * share:g} %"


PHRASES = {
    "reference/training_files.md": [
        f"at most {percent(lighter_jobs.MEMORY_SHARE)} of a GPU",
        f"at least {percent(lighter_jobs.LEAST_SPEEDUP - 1)} faster",
    ],
    "problems/entanglement_scheduling.md": [
        f"demands times links exceeds {route_sizing.FULL_ROUTING_WORK:,},",
    ],
    "problems/expert_placement.md": [
        f"fewer if they save {percent(margins.NOTABLE_GAIN)}",
        f"one more if it gains {percent(slots.ADVISED_RATIO - 1)}",
        f"to cache {sglang_settings.WANTED_TOKENS:,} tokens",
    ],
    "problems/flow_splitting.md": [
        f"within {percent(queue_pairs.MAX_ERROR)} of the best time",
        f"gaps under {percent(state.NEGLIGIBLE_GAP)}",
        f"fair sharing, for up to {uneven_flows.MAX_FLOWS:,} flows",
        f"simulates up to {fluid.MAX_SIMULATED_FLOWS:,}.",
    ],
    "problems/gossip_rates.md": [
        f"one by one, for up to {fewer_links.MAX_NODES:,} workers",
        f"agree over {percent(headline.NOTABLE_GAIN - 1)} sooner",
        f"over {percent(headline.NOTABLE_GAIN - 1)} faster still",
        f"rates on up to {upgrade_gains.MAX_EDGES:,} links",
        f"on up to {cycle.MAX_NODES:,} workers, the planner",
        f"up to {replay.MAX_GREEDY_NODES:,} workers and {replay.MAX_GREEDY_EDGES:,} links",
        f"beat both by {percent(replay.REPLAY_TIE - 1)}",
        f"Above {matching_rounds.MAX_NODES:,} workers or {matching_rounds.MAX_EDGES:,} edges",
    ],
    "problems/hierarchical_sharding.md": [
        f"shorten the step by over {percent(changes.NOTABLE_SAVING)}",
        f"Beyond {uniform_optimum.MAX_ENUMERATED_PLANS:,} plans",
    ],
    # These pages are generated, so a stale number is corrected in the docstring of its field.
    "reference/problems/entanglement_scheduling.md": [
        f"from 1/{max(cutoffs.CUTOFF_DIVISORS)} to 1/{min(cutoffs.CUTOFF_DIVISORS)} of",
        f"up to {cutoffs.MAX_DEMANDS:,} demands together",
    ],
    "reference/problems/expert_placement.md": [
        f"save over {percent(margins.TIE)} of the time, or {percent(margins.NOTABLE_GAIN)} if",
    ],
    "reference/problems/flow_splitting.md": [
        f"over {pooling.MAX_EQUAL_FLOWS:,} equal flows ({pooling.MAX_EQUAL_HASHED_FLOWS:,} under",
        f"or {pooling.MAX_UNEQUAL_FLOWS:,} unequal ones",
        f"means of up to {job_replay.MAX_SAMPLES} samples",
        f"up to {fluid.MAX_SIMULATED_FLOWS:,} flows per step",
        f"at most {fair_time.MAX_FLOWS:,} flows",
        f"distinct sizes is at most {fair_time.MAX_WORK:,}.",
        f"a delay of over {percent(fair_sharing.NOTABLE_SLOWDOWN - 1)}",
        f"evened out if that gains {percent(even_subflows.MIN_GAIN - 1)}",
    ],
    "reference/problems/heterogeneous_training.md": [
        f"gain {percent(parameters.SPREAD_MARGIN)} over the best consecutive plan",
    ],
}


@pytest.mark.parametrize("page", PHRASES)
def test_each_stated_limit_equals_its_constant(page):
    text = (ROOT / "docs" / page).read_text("utf-8")
    assert [phrase for phrase in PHRASES[page] if phrase not in text] == []
