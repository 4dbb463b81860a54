"""Earliest deadline first (EDF) with admission control, after arXiv 2111.13124.

Demands become periodic `tasks` on fixed qubits, and `admission` tests each with the scheduler of
`rcpsp`. `tuned` takes the best of several such runs: the baseline, and a start of every search.
`plans` turns the schedules into plans.
"""
