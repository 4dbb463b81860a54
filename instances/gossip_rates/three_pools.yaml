# Three sites average the weights of GPT-2 XL. The link from ams to nyc is down, so they form a path.

problem: gossip_rates
schema_version: 2
name: three_pools
source: worked example

cluster:
  pools:
    - {name: ams, nodes: 2, gpu: H100-80G, nics: [{fabric: wan, profile: TCP-25}]}
    - {name: par, nodes: 2, gpu: H100-80G, nics: [{fabric: wan, profile: TCP-25}]}
    - {name: nyc, nodes: 2, gpu: H100-80G, nics: [{fabric: wan, profile: TCP-25}]}
  links:
    - {a: ams, b: par, trunk: 10 Gbit/s, latency: 40 ms}
    - {a: par, b: nyc, trunk: 10 Gbit/s, latency: 40 ms}
    - {a: ams, b: nyc, down: true}
model: gpt2-xl
budget: {node: 1}
objective: fastest_mixing
