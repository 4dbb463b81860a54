# Minimum and maximum lags: forms may not stay longer than 6 days after the pour begins.
problem: rcpsp
schema_version: 2
name: concrete
description: Two pours that share one pump and one pair of forms; days.
source: Worked example, checked by hand
resources:
  - {name: pump, capacity: 1}
  - {name: crew, capacity: 2}
activities:
  - {name: pour_1, duration: 2, demand: {pump: 1, crew: 1}}
  - {name: strip_1, duration: 1, demand: {crew: 2}}
  - {name: pour_2, duration: 2, demand: {pump: 1, crew: 1}}
  - {name: strip_2, duration: 1, demand: {crew: 2}}
time_lags:
  - {from: pour_1, to: strip_1, min: 4, max: 6}
  - {from: pour_2, to: strip_2, min: 4, max: 6}
