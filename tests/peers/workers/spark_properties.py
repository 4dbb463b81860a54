"""Under spark-submit: write the cluster that Spark asks for, and the order in which tasks start."""

import json
import sys
from pathlib import Path

from pyspark import SparkContext, TaskContext


def started(_):
    task = TaskContext.get()
    return task.taskAttemptId(), task.stageId()


if __name__ == "__main__":
    with SparkContext() as spark:
        conf = spark._jsc.sc().conf()
        backend = spark._jvm.org.apache.spark.scheduler.cluster.SchedulerBackendUtils
        profile = spark._jsc.sc().resourceProfileManager().defaultResourceProfile()
        # Two stages of one job that are ready at once.
        left, right = (spark.parallelize(range(n), n).map(started).partitionBy(1) for n in (3, 4))
        found = {
            "executors": backend.getInitialTargetExecutorNumber(conf, 2),
            "slots": profile.maxTasksPerExecutor(conf),
            "mode": spark._jsc.sc().getSchedulingMode().toString(),
            "stages": [stage for _, stage in sorted(left.union(right).collect())],
        }
    Path(sys.argv[1]).write_text(json.dumps(found))
