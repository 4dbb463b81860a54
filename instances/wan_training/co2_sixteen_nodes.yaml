# CO2 over Ethernet: is the all-reduce of a block hidden behind the next block of local steps?

problem: wan_training
schema_version: 2
name: co2_sixteen_nodes
source: >-
  Link of 80 Gbit/s, 16 nodes and 48 local steps as in CO2 (arXiv 2401.16265); the model and its
  step time are made up

model: {layers: 24, parameters: 1e9, step_time: 10 ms}
link: {bandwidth: 80 Gbit/s, participants: 16, latency: 0 s}
choices: {schedules: [co2], inner_steps: [48], outer_bits: [16]}
objective: utilisation
