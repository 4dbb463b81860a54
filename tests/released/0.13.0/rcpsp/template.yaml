# When to start each activity of a project whose activities share resources.
#   planner check FILE    validates this file
#   planner solve FILE    solves it
# `planner schema rcpsp` lists every field.
problem: rcpsp
schema_version: 2
name: my_project
description: Upgrade of a cluster by two crews with one crane; durations in hours.

resources:                      # renewable: the capacity applies in every period
  - {name: crew, capacity: 2}
  - {name: crane, capacity: 1}
  # - {name: money, capacity: 10, renewable: false}     # a budget for the whole project
  # - {name: plumber, capacity: 1, days_off: [fri]}     # needs the calendar below

activities:                     # durations in integer periods of any length
  - {name: drain, duration: 2, demand: {crew: 1}, successors: [racks]}
  - {name: racks, duration: 4, demand: {crew: 2, crane: 1}, successors: [cables]}
  - {name: chiller, duration: 3, demand: {crew: 1, crane: 1}}
  - {name: cables, duration: 3, demand: {crew: 1}, successors: [test]}
  - {name: leak_check, duration: 1, demand: {crew: 1}, successors: [test]}
  - {name: test, duration: 2}   # uses no resources
  # - {name: paint, modes: [{duration: 6}, {duration: 2, demand: {money: 4}}]}
  # - {name: audit, duration: 1, earliest_start: 4, latest_end: 12, due: 8, weight: 3}

# objective: weighted_tardiness # minimise weight x periods after `due`, instead of the makespan

time_lags:                      # from start to start; leave the list out if there are none
  - {from: chiller, to: leak_check, min: 4, max: 10}
  # - {from: drain, to: test, max: 15}

# For dates, and durations such as `3 d`:
# calendar: {start: 2027-03-01, period: 1 h, holidays: [2027-03-26]}
