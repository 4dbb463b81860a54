"""The parts of `evaluate`. Start at `objectives`, and at `violations` of the `constraints`.

`batch` scores a stack of plans for `array_form`. `slow_links` defines the sets of edges that a plan
may drop, and names its scope. `warnings` reports overloads and a faster `all_reduce`.
`convergence_metrics` and `decay` add exact convergence rates, which `simulation` confirms.
"""
