# Which layers of a neural network run on the device, and which in the cloud?
problem: network_split
schema_version: 2
name: a small classifier

# Or a table, `layers: profile.csv`, with the columns layer,after,device_ms,cloud_ms,output_kB.
# Without `after`, a layer reads the one above it.
layers:
  - {layer: stem, device: 10 ms, cloud: 1 ms, output: 100 kB}
  - {layer: pool, device: 4 ms, cloud: 0.5 ms, output: 25 kB}
  - {layer: block, device: 40 ms, cloud: 3 ms, output: 25 kB}
  - {layer: head, after: [pool, block], device: 30 ms, cloud: 2 ms, output: 1 kB}

input: 600 kB
uplink: {bandwidth: 10 Mbit/s, latency: 5 ms}
# downlink: {bandwidth: 50 Mbit/s}   # for the output; by default that of the uplink
objective: latency    # or throughput: the slowest of device, links and cloud decides
# on_device: [stem]   # the raw input never leaves the device
