"""The names that `show` and `choose` accept for every problem."""

OWN_FIGURES = ("objective", "bound", "gap", "seconds")
"""What cases of every problem can be compared by."""
FIGURE, BASELINE, GAIN, RUNNING = NAMES = ("figure", "baseline", "gain", "running")
"""What cases of every problem can be compared by, unless it has a metric of the same name."""
WEIGHTED_SUM = "weighted_sum"
"""The goal of a study that gives weights under `minimise` or `maximise`."""
PRICE = "price"
"""The name of that sum if it is minimised, and no plan changes it."""
