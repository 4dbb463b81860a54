study: 1
name: More executors, or a better scheduling policy?
description: On 8 executors the mean job completion time is 28 s with the best policy and 44 s with FIFO; on 24 the policy no longer matters.
instance: ../job_scheduling/dashboards.yaml
axes:
  executors: [4, 8, 12, 16, 24]
methods: [best_rule, fifo, fair]
show: {rows: executors, columns: method, value: mean_completion}
limits: {time: 30 s}
