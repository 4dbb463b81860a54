study: 1
name: How much expert affinity does load balancing cost?
description: Capping the peak load at 1.2 times the mean, down from 1.28 in the worst layer, costs 0.2 % more hops; 1.15 is infeasible.
instance: ../expert_placement/mixtral_like.yaml
axes:
  limits.peak_to_average: [1.1, 1.15, 1.2, 1.25, 1.3, 1.5]
show: {pareto: [peak_to_average_worst, hops_per_token]}
