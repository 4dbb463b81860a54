slot_for_even_loads:
  given: {workload.synthetic: {skew: 0.05, drift: 0.01}, limits.extra_slots: 0}
  set: {limits.extra_slots: 1}
