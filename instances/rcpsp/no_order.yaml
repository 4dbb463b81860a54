# Infeasible: the lags agree with each other, but whichever job runs first, the other is too late.
problem: rcpsp
schema_version: 2
name: one oven
description: Two batches that must both begin within 3 hours and need the same oven for 4.
source: Worked example, checked by hand
resources:
  - {name: oven, capacity: 1}
activities:
  - {name: bread, duration: 4, demand: {oven: 1}}
  - {name: cake, duration: 4, demand: {oven: 1}}
time_lags:
  - {from: bread, to: cake, min: -3, max: 3}
