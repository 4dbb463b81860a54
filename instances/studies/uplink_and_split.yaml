study: 1
name: At what uplink bandwidth does offloading to the cloud help a small device?
description: Inference takes 180 ms on the device alone. 1 Mbit/s gains nothing, 2 Mbit/s gives 162 ms and 16 Mbit/s 53.5 ms; sending the raw input is still slower than a split at 128 Mbit/s.
instance: ../network_split/two_towers.yaml
axes:
  uplink.bandwidth: {from: 1 Mbit/s, to: 512 Mbit/s, factor: 2}
