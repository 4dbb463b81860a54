study: 1
name: Which cluster trains LLaMA-3 8B on 2T tokens in 30 days at the lowest cost?
description: At these invented prices, 16 nodes of H100. Twice as many cost almost the same and halve the time; 800G NICs (XDR) gain about 1 % or less.
instance:
  problem: heterogeneous_training
  schema_version: 2
  name: LLaMA-3 8B on 2T tokens
  cluster:
    pools:
      - name: gpus
        nodes: 8
        gpu: H100
        nics: [{fabric: ib, profile: NDR, count: 8}]
        price: {H100: 2.5, H200: 3.2}
  model: llama-3-8b
  job: {sequence: 8192, global_batch: 512, tokens: 2T}
  search: {pipeline: [1, 2], tensor: [1, 2], context: [1], micro_batch: [1, 2]}
axes:
  cluster.pools[0].gpu: [H100, H200]
  cluster.pools[0].nics[0].profile: [NDR, XDR]
  cluster.pools[0].nodes: [8, 12, 16, 32]
choose: {minimise: cost, at_most: {duration: 30 d}}
