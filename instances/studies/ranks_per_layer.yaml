study: 1
name: How much does a compression rank per layer save over a uniform rank?
description: On the gradients of a small transformer, 20 to 23 % of the bytes at the error of ranks 3 to 8, and 12 % at that of rank 12.
instance: ../gradient_compression/transformer.yaml
axes:
  uniform: [rank3, rank4, rank6, rank8, rank12]
