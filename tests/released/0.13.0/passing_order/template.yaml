# Robots on fixed paths: who goes first where the paths meet?
problem: passing_order
schema_version: 2
name: my_fleet

robots:
  - name: r1
    start: 0 s
    starts_inside: true       # it starts in the dock; `ends_inside` blocks the last place permanently
    path:                     # `time` is the duration of a visit without waiting
      - {places: [dock], time: 2 s}
      - {places: [crossing], time: 3 s}
      - {places: [lane], time: 6 s}
  - name: r2
    path:
      - {time: 1 s}           # blocks no place
      - {places: [crossing], time: 2 s}
      - {places: [lane], time: 12 s}

places:                       # all others hold one robot at a time
  lane: {following: true}     # or, for a hall, {robots: 3}
clearance: 1 s                # between leaving and the next robot's entry
headway: 1 s                  # between robots that follow each other
waiting: inside               # or `between`: robots step aside to wait
objective: mean_arrival       # or `makespan`
