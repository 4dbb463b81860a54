# Balance the experts of Qwen3-30B-A3B, and replicas of the busiest ones, over one DGX H100.
problem: expert_placement
schema_version: 2
name: experts

model: {base: qwen3-30b}             # or qwen3-235b, ...; for FP8, add bytes_per_weight: 1
cluster: {base: dgx_h100, nodes: 1}  # one expert-parallel group
limits: {extra_slots: 1}             # for replicas, per GPU and layer

workload:
  tokens_per_pass: 16384             # over all GPUs: a prefill; decoding has one per request
  # Generated loads, about as uneven and as variable as recordings of DeepSeek-V3.
  synthetic: {skew: 0.7, drift: 0.2}
  # To deploy a plan, give recorded tokens [steps, layers, experts] instead:
  # loads: {file: loads.npz}
