"""Baselines: the schedulers of Skrzypczyk and Wehner (arXiv 2111.13124), and current practice.

`schedulers` has the entry points. They run the admission control of `common/edf/` with a
uniprocessor (`pts*`) or multi-resource (`rcpsp*`) scheduler, and build `answers`. The preemptive
schedulers split protocols into `pieces`. `tuned` is the baseline of the headline. `arrival_order`,
`plain_reservations` and `even_allocation` are the simplest practice for each kind of plan.
"""
