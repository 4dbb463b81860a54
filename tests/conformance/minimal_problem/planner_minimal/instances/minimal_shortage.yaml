problem: minimal
schema_version: 1
name: shortage
source: Made up.
demand: 4  # GPUs
stock: 2
