# Two robots, one crossing.

problem: passing_order
schema_version: 2
name: crossing
source: Worked example of this project

robots:
  - name: r1
    path: [{places: [dock], time: 2 s}, {places: [crossing], time: 3 s}]
  - name: r2
    path: [{places: [lane], time: 4 s}, {places: [crossing], time: 2 s}]
places: {lane: {following: true}}
