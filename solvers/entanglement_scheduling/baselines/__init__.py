"""Baselines: the schedulers of Skrzypczyk and Wehner (arXiv 2111.13124), and `arrival_order`.

`schedulers` has the entry points. They run the admission control of the model's `edf/` with a
uniprocessor (`pts*`) or multi-resource (`rcpsp*`) scheduler, and build `answers`. The preemptive
schedulers split protocols into `pieces`. `tuned` is the baseline of the headline.
"""
