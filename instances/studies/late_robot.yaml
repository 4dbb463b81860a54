study: 1
name: What does it cost to keep the planned order when a robot is late?
description: With one of four robots 10 s late, replanning the passing order gives a mean arrival time of 6.5 s; keeping it gives up to 11.75 s.
instance: ../passing_order/four_agents.yaml
axes:
  late: {scenario: late_robot, by: 10 s}
methods: [rebook, planned]
show: {rows: late, columns: method, value: mean_arrival}
