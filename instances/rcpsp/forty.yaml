# A randomly generated project: 40 activities, three resources, a sparse network.
problem: rcpsp
schema_version: 2
name: forty activities
description: Random network with scarce resources; a test of the exact search.
source: Drawn with numpy's default_rng(20261) by the authors.
resources:
  - {name: r0, capacity: 9}
  - {name: r1, capacity: 8}
  - {name: r2, capacity: 10}
activities:
  - {name: a0, duration: 3, demand: {r0: 7}, successors: [a8]}
  - {name: a1, duration: 7, demand: {r1: 7}, successors: [a2]}
  - {name: a2, duration: 3, demand: {r1: 2}}
  - {name: a3, duration: 8, demand: {r2: 3}, successors: [a4, a9]}
  - {name: a4, duration: 2, demand: {r1: 7}}
  - {name: a5, duration: 4, demand: {r2: 4}, successors: [a7]}
  - {name: a6, duration: 4, demand: {r0: 6}, successors: [a8]}
  - {name: a7, duration: 1, demand: {r1: 3}, successors: [a10, a12]}
  - {name: a8, duration: 5, demand: {r2: 3}, successors: [a14]}
  - {name: a9, duration: 3, demand: {r0: 1}, successors: [a16]}
  - {name: a10, duration: 6, demand: {r0: 7}, successors: [a13, a14]}
  - {name: a11, duration: 6, demand: {r0: 4}, successors: [a16, a17]}
  - {name: a12, duration: 5, demand: {r1: 6}, successors: [a15, a17, a18, a20]}
  - {name: a13, duration: 1, demand: {r1: 6}, successors: [a16, a20]}
  - {name: a14, duration: 8, demand: {r1: 5}, successors: [a17, a18]}
  - {name: a15, duration: 1, demand: {r2: 3}, successors: [a19, a23]}
  - {name: a16, duration: 2, demand: {r0: 6}, successors: [a20, a22]}
  - {name: a17, duration: 5, demand: {r2: 2}, successors: [a18, a25]}
  - {name: a18, duration: 5, demand: {r2: 4}, successors: [a19, a22]}
  - {name: a19, duration: 8, demand: {r2: 3}, successors: [a21, a26, a27]}
  - {name: a20, duration: 9, demand: {r0: 2}, successors: [a24, a27, a28]}
  - {name: a21, duration: 7, demand: {r1: 6}, successors: [a24, a25, a28]}
  - {name: a22, duration: 3, demand: {r0: 5}, successors: [a30]}
  - {name: a23, duration: 5, demand: {r0: 3}, successors: [a26, a28]}
  - {name: a24, duration: 7, demand: {r1: 5}, successors: [a25, a27, a30, a31]}
  - {name: a25, duration: 5, demand: {r1: 2}}
  - {name: a26, duration: 5, demand: {r1: 2}}
  - {name: a27, duration: 5, demand: {r1: 5}, successors: [a33]}
  - {name: a28, duration: 3, demand: {r0: 7}, successors: [a35]}
  - {name: a29, duration: 8, demand: {r1: 5}, successors: [a32, a37]}
  - {name: a30, duration: 1, demand: {r1: 4}, successors: [a31, a32, a36]}
  - {name: a31, duration: 1, demand: {r1: 3}, successors: [a36, a39]}
  - {name: a32, duration: 8, demand: {r1: 6}, successors: [a34, a35]}
  - {name: a33, duration: 5, demand: {r1: 5}, successors: [a37]}
  - {name: a34, duration: 3, demand: {r2: 2}, successors: [a36]}
  - {name: a35, duration: 1, demand: {r0: 2}, successors: [a38]}
  - {name: a36, duration: 5, demand: {r0: 6}}
  - {name: a37, duration: 9, demand: {r2: 1}}
  - {name: a38, duration: 9, demand: {r0: 3}}
  - {name: a39, duration: 8, demand: {r1: 6}}
