problem: model_placement
schema_version: 1  # this problem's one example of version 1; write 2 in new files
name: three_models
description: The most popular model is not the one to keep.
source: Made up, to be checked by hand.

models:
  - {name: chat, size: 14 GB, rate: 0.5 Hz}
  - {name: code, size: 10 GB, rate: 0.4 Hz}
  - {name: embed, size: 10 GB, rate: 0.35 Hz}
nodes:
  - {name: gpu, memory: 20 GB, load_bandwidth: 10 GB/s}
