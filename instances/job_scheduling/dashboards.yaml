problem: job_scheduling
schema_version: 2
name: dashboards
description: Short queries arrive while two long jobs run.
source: Made up.

executors: 8
cores: 4
move_delay: 1 s
jobs:
  - name: etl
    stages: &etl
      - {name: orders, tasks: 180, task_time: 4.2 s}
      - {name: customers, tasks: 24, task_time: 3 s}
      - {name: join, tasks: 100, task_time: 1.5 s, after: [orders, customers]}
      - {name: write, tasks: 16, task_time: 5 s, after: [join]}
  - name: sales
    arrival: 5 s
    stages: &query
      - {name: scan, tasks: 40, task_time: 2 s}
      - {name: group, tasks: 60, task_time: 0.4 s, after: [scan]}
      - {name: sort, task_time: 0.5 s, after: [group]}
  - {name: stock, arrival: 12 s, stages: *query}
  - {name: backfill, arrival: 20 s, stages: *etl}
  - {name: returns, arrival: 31 s, stages: *query}
  - {name: visits, arrival: 58 s, stages: *query}
