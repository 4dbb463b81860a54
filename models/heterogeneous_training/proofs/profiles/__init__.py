"""Lower bounds for per-layer costs: measured `profiles`, and dense models under cost model 1.

From the weakest to the strongest, they are `work_bound`, `pooled` and `contiguous`. They share
`families`. `memory_bound` rules out the configurations that cannot hold the model.
"""
