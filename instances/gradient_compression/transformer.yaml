problem: gradient_compression
schema_version: 2
name: a small transformer, ranks 2 to 16
source: Gradients of four blocks of width 128, measured by generators/transformer.py with PyTorch 2.13.

choices: transformer.csv
uniform: rank8
