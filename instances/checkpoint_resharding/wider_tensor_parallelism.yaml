# A 24-layer model goes from TP 2 to TP 4. Vocabulary padding depends on the TP degree, so the new
# embedding shards are not halves of the old ones.

problem: checkpoint_resharding
schema_version: 2
name: wider_tensor_parallelism
source: Shapes of a GPT-2 medium transformer (Radford et al. 2019), biases left out

state:
  layers: 24
  tensors:
    - {name: embedding, shape: [50257, 1024], split: vocabulary, place: first}
    - {name: norms, shape: [2, 1024]}
    - {name: qkv, shape: [3072, 1024], split: column, parts: 3}
    - {name: projection, shape: [1024, 1024], split: row}
    - {name: up, shape: [4096, 1024], split: column}
    - {name: down, shape: [1024, 4096], split: row}
layout:
  old: {kind: parallel, tensor: 2, vocabulary_multiple: 128}
  new: {kind: parallel, tensor: 4, vocabulary_multiple: 128}
devices: {old: 2, new: 4}
rates: {device_bandwidth: 50 GB/s, storage_bandwidth: 20 GB/s}
