study: 1
name: What does the reward model's memory cost?
description: Under a cap of 40 GiB, a step of Llama 3 8B on 64 GPUs takes 25 % longer than without any rule.
instance: ../hierarchical_sharding/reward_model.yaml
axes:
  constraints[reward model].at_most: [30 GiB, 40 GiB, 60 GiB, null]
  constraints[checkpoint files].at_most: [16, null]
