problem: batch_overlap
schema_version: 1
name: llama3_70b_on_dgx
description: Whether splitting the batch pays when a DGX H100 serves Llama 3 70B, from data sheets.
source: Worked example; slowdown from T3 (arXiv 2401.16677).

cluster: {base: dgx_h100, nodes: 1}
model: llama-3-70b
job: {prompt: 512, output: 1024}
slowdown: {compute: 1.21, network: 1.07}
