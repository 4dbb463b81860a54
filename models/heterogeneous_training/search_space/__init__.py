"""The search space of a pipeline, which the searches and the certificate checks share.

A plan is a *configuration* (parallelism degrees, sharding, micro-batch size), a *placement* (the
GPUs of each pipeline stage) and a *partition* (the layers of each stage). `placements` enumerates
the contiguous placements. Under cost model 2, `families` has all configurations as arrays, `checks`
says which of them can run, and `pipeline` evaluates one placement under many partitions.
`factory` builds such a pipeline.
"""
