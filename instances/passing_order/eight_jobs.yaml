# A job shop with blocking in which every robot meets every other at every place.

problem: passing_order
schema_version: 2
name: eight_jobs
source: Random routes and times, made for this project

clearance: 1 s
objective: makespan
robots:
  - name: job0
    path: [{places: [m2], time: 13 s}, {places: [m4], time: 7 s}, {places: [m0], time: 4 s}, {places: [m7], time: 16 s}, {places: [m5], time: 1 s}, {places: [m1], time: 13 s}, {places: [m6], time: 14 s}, {places: [m3], time: 20 s}]
  - name: job1
    path: [{places: [m0], time: 1 s}, {places: [m5], time: 1 s}, {places: [m3], time: 1 s}, {places: [m2], time: 18 s}, {places: [m1], time: 1 s}, {places: [m4], time: 13 s}, {places: [m7], time: 7 s}, {places: [m6], time: 14 s}]
  - name: job2
    path: [{places: [m0], time: 8 s}, {places: [m4], time: 8 s}, {places: [m1], time: 15 s}, {places: [m3], time: 10 s}, {places: [m6], time: 1 s}, {places: [m2], time: 14 s}, {places: [m7], time: 18 s}, {places: [m5], time: 4 s}]
  - name: job3
    path: [{places: [m2], time: 17 s}, {places: [m5], time: 7 s}, {places: [m6], time: 10 s}, {places: [m7], time: 10 s}, {places: [m0], time: 19 s}, {places: [m4], time: 16 s}, {places: [m1], time: 17 s}, {places: [m3], time: 13 s}]
  - name: job4
    path: [{places: [m0], time: 18 s}, {places: [m3], time: 12 s}, {places: [m1], time: 3 s}, {places: [m6], time: 15 s}, {places: [m4], time: 17 s}, {places: [m2], time: 4 s}, {places: [m7], time: 6 s}, {places: [m5], time: 17 s}]
  - name: job5
    path: [{places: [m6], time: 6 s}, {places: [m2], time: 6 s}, {places: [m3], time: 17 s}, {places: [m0], time: 8 s}, {places: [m5], time: 1 s}, {places: [m4], time: 7 s}, {places: [m1], time: 18 s}, {places: [m7], time: 18 s}]
  - name: job6
    path: [{places: [m3], time: 13 s}, {places: [m7], time: 17 s}, {places: [m4], time: 5 s}, {places: [m2], time: 17 s}, {places: [m5], time: 18 s}, {places: [m1], time: 7 s}, {places: [m6], time: 14 s}, {places: [m0], time: 2 s}]
  - name: job7
    path: [{places: [m7], time: 12 s}, {places: [m6], time: 14 s}, {places: [m2], time: 12 s}, {places: [m4], time: 1 s}, {places: [m1], time: 18 s}, {places: [m5], time: 18 s}, {places: [m3], time: 20 s}, {places: [m0], time: 20 s}]
