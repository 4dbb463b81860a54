problem: expert_placement
schema_version: 2
name: two windows
description: Two kinds of traffic take turns, so the placement that balances their total balances neither.
source: Worked example, small enough to check by hand.

topology: {gpus: 2}
workload:
  loads:
    - [[100, 80, 10, 10]]
    - [[10, 10, 120, 60]]
objective: step_load
