"""Repeater protocols: the generations, swaps and distillations that make one end-to-end pair.

To assess a protocol, `validity` traces its qubits, `occupation` derives its reservations, and
`quality` computes fidelity and success with the formulas of `physics`. To find protocols,
`candidates` takes `routes` among the shortest `paths`, and treats each as a `chain`.
`chain_candidates` then runs the searches in `published/` and `pareto/`, which build a `tree` of
operations and schedule it. `fitted/` adapts the generations to a period instead. `random_demands`
draws demands that have a protocol.
"""
