# A critical path that the resource does not lengthen.
problem: rcpsp
schema_version: 1  # this problem's one example of version 1; write 2 in new files
name: late start
description: A chain of 2 + 5 + 3 days beside which two short jobs fit.
source: Worked example, checked by hand
resources:
  - {name: crew, capacity: 2}
activities:
  - {name: survey, duration: 2, demand: {crew: 1}, successors: [dig]}
  - {name: dig, duration: 5, demand: {crew: 1}, successors: [pipes]}
  - {name: pipes, duration: 3, demand: {crew: 1}}
  - {name: office, duration: 3, demand: {crew: 1}}
  - {name: fence, duration: 4, demand: {crew: 1}}
