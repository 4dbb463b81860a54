"""Tuning constants of the layout search. None affects the validity of a plan or a bound.

The search runs in rounds. It ranks *configurations* (parallelism degrees) by lower bounds, which it
first computes for *families* of similar configurations, and keeps the best on a *shortlist*. For
these it builds *candidate* plans: a placement of the stages on GPUs, and a partition of the layers.
Hill climbing then improves the placements. Two proofs certify a bound: the *period bound*, a
relaxation, and the *exhaustion*, which enumerates the plans with stages on contiguous GPUs.

Effort is counted in steps of about a microsecond, so that answers do not depend on the machine.
A `_RATIO` is a multiple of the best iteration time so far, and a `_MARGIN` is a share of it.
"""

from planner.models.heterogeneous_training.proofs.effort import MAX_STEPS, STEPS_PER_SECOND

SEARCH_TIME_SHARE = 0.7  # Verification needs the rest of a time limit.
ROUND_SCALES = (1, 4, 16)  # Effort of successive rounds; only the first without a time limit.
ROUND_STEPS = 0.6 * STEPS_PER_SECOND  # On one cluster.
CLUSTER_EXPONENT = 1.5  # Growth of a round's effort with the number of clusters.
MAX_ROUND_STEPS = 4 * STEPS_PER_SECOND
BRIEF_EFFORT_SHARE = 0.25  # Of a round, in the searches for runners-up.
ALONE_STEPS = 500_000  # For the best plan on one cluster or GPU type alone.
OUT_OF_SCOPE_MARGIN = 0.005  # Gain required of a plan whose stage placement is not contiguous.
FEWER_GPUS_MARGIN = 0.005  # Loss accepted for a plan that needs fewer GPU seconds.

# First plan and shortlist. Numbers of configurations are divided by the number of clusters.
FIRST_FAMILIES = 400
FAMILY_GROWTH = 3  # From one batch of families to the next.
FIRST_CONFIGURATIONS = 1_200
FIRST_STEPS = 60_000
PROBE_STEPS = 10_000  # For the lowest bounds of a batch, before it gets `FIRST_STEPS`.
FIRST_PLAN_RATIO = 1.1  # A plan within this multiple of its batch's bounds ends the probing.
FIRST_PRECISION = 0.06  # Replaces `RANKING_PRECISION` until there is a plan.
SHORTLIST_SIZE = 2_000
QUICK_SHORTLIST_SIZE = 600  # For advice, which builds plans for only a few dozen.
TIGHTENED_SHARE = 0.25  # Of a full shortlist.
RANKING_PRECISION = 0.015  # Relative, of the bounds by which configurations are ranked.

# Candidate plans.
CHEAP_SIMULATION_STEPS = 2_000  # Interleaved candidates are simulated if that costs fewer steps.
URGENT_SPEEDUP = 1.02  # A candidate this much faster is simulated at once, before time runs out.
DESCENT_RATIO = 1.1  # Slower candidates keep their initial partition, if it fits.
PROMISING_RATIO = 1.05  # Slower candidates are not improved by simulation.

# Layer partitioning.
TIE_BREAK_WEIGHT = 0.002  # Of the stages other than the bottleneck, in the score of a partition.
TIE_BREAK_EXPONENT = 16  # Only stages close to the bottleneck count.
NEGLIGIBLE_SYNC = 0.003  # Share of the bottleneck's work below which `SYNC_LIMITS` are not tried.
SYNC_LIMITS = (0.85, 0.7, 0.55, 0.4, 0.25, 0.12)  # Shares of the longest exposed synchronisation.
BISECTION_PROBES = 5
MIN_PROBE_SHARE = 0.8  # No probe is below this share of the lowest feasible time so far.
MAX_LAYER_MOVES = 256  # Size of the neighbourhood of a partition.
KEPT_PARTITIONS = 10_000  # Size of the cache for later searches on the same instance.

# Stage placements.
MAX_PERMUTED_CLUSTERS = 3  # Up to this many are tried in every order.
SYNC_WEIGHT = 4  # Of synchronisation time against compute, in ranking clusters.
CHEAP_SENDS = 0.1  # If all nodes send, and sends add less than this share, no stage is spread.
CLIMB_STARTS = 8
CLIMB_START_RATIO = 1.5  # No climb starts from a slower plan.
MAX_FAILED_MOVES = 100  # Consecutive moves to known or invalid placements that end a climb.
CLIMB_MARGIN = 0.1  # Share by which the result of a climb may trail the best and be simulated.
DOUBLING_STAGE_CHANGES = (-1, 0, 1, 2)  # Added to half the stages, when the replicas are doubled.
DOUBLING_CLIMB_SHARE = 0.25  # Of the hill climbing's steps, for a climb from the doubled plan.
SECOND_MOVE_PROBABILITY = 0.3
SINGLE_DROP_PROBABILITY = 0.7  # Otherwise a move drops a run of identical stages.
PURE_STAGE_PROBABILITY = 0.7  # Otherwise an added stage may span clusters.

# Certificates.
BOUND_PRECISION = 0.0001  # Relative, of the certified period bound.
FIRST_BOUND_BATCH = 8  # Configurations in the first batch whose bounds are refined.
EXHAUSTION_STEPS = 2 * STEPS_PER_SECOND  # At most, in the first round.
MAX_EXHAUSTION_STEPS = MAX_STEPS / 3  # In any round.
BRIEF_EXHAUSTION_STEPS = 150_000  # Without a proof; on several clusters, more steps rarely help.
CONFIGURATION_EFFORT_SHARE = 1 / 8  # Of the exhaustion's steps, for one attempt.
FIRST_BACKOFF = 0.01  # Share by which the claimed bound falls when an attempt runs out of steps.
BACKOFF_GROWTH = 3
MAX_BACKOFF = 0.3
CONFIRMATION_FACTOR = 1.5  # On the exhaustion's steps, to cover all that verification enumerates.
MIN_EXHAUSTION_GAIN = 1.02  # Over the period bound, unless the exhaustion closes the gap.
