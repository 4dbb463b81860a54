# The 6 x 6 job shop: jobs are robots, machines are places.

problem: passing_order
schema_version: 2
name: ft06
source: Fisher and Thompson (1963), instance ft06

waiting: between
objective: makespan
robots:
  - name: job0
    path: [{places: [m2], time: 1 s}, {places: [m0], time: 3 s}, {places: [m1], time: 6 s}, {places: [m3], time: 7 s}, {places: [m5], time: 3 s}, {places: [m4], time: 6 s}]
  - name: job1
    path: [{places: [m1], time: 8 s}, {places: [m2], time: 5 s}, {places: [m4], time: 10 s}, {places: [m5], time: 10 s}, {places: [m0], time: 10 s}, {places: [m3], time: 4 s}]
  - name: job2
    path: [{places: [m2], time: 5 s}, {places: [m3], time: 4 s}, {places: [m5], time: 8 s}, {places: [m0], time: 9 s}, {places: [m1], time: 1 s}, {places: [m4], time: 7 s}]
  - name: job3
    path: [{places: [m1], time: 5 s}, {places: [m0], time: 5 s}, {places: [m2], time: 5 s}, {places: [m3], time: 3 s}, {places: [m4], time: 8 s}, {places: [m5], time: 9 s}]
  - name: job4
    path: [{places: [m2], time: 9 s}, {places: [m1], time: 3 s}, {places: [m4], time: 5 s}, {places: [m5], time: 4 s}, {places: [m0], time: 3 s}, {places: [m3], time: 1 s}]
  - name: job5
    path: [{places: [m1], time: 3 s}, {places: [m3], time: 3 s}, {places: [m5], time: 9 s}, {places: [m0], time: 10 s}, {places: [m4], time: 4 s}, {places: [m2], time: 1 s}]
