# Schedule DAG jobs on executors, or find how many executors they need.
#   planner check FILE    validates this file
#   planner solve FILE    solves it
# `planner import spark-events LOG -o FILE` writes such a file from a Spark event log.
problem: job_scheduling
schema_version: 2
name: my_jobs

executors: 5
cores: 4                        # tasks that one executor runs at once
move_delay: 0 s                 # delay when a core changes jobs
# scheduler: spark              # only what an unmodified Spark can do; `custom` allows every rule

jobs:
  - name: report
    stages:
      - {name: orders, tasks: 120, task_time: 4.2 s}
      - {name: customers, tasks: 12, task_time: 3 s}
      - {name: join, tasks: 200, task_time: 0.4 s, after: [orders, customers]}
  - name: lookup
    arrival: 4 s
    stages:
      - {name: scan, task_times: [2 s, 2.5 s, 6 s]}                 # uneven tasks, one by one
      - {name: sum, task_time: 1 s, after: [scan], wait: 200 ms}    # driver time between stages

objective: mean_completion      # or `executors`: the fewest that meet the limit below
# limits: {mean_completion: 30 s}
