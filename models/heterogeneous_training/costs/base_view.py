"""The job, the hardware and the network of a pipeline instance: the inputs of its costs."""

import functools

from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.costs.degrees import Degrees, block_gpus
from planner.models.heterogeneous_training.costs.network import Part, Place
from planner.models.heterogeneous_training.costs.rules import cost_rules
from planner.models.heterogeneous_training.costs.spreading import SpreadNetwork
from planner.models.heterogeneous_training.input.fields import Fields
from planner.models.heterogeneous_training.input.machines import Calibration, Cluster
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan


class BaseView:
    """The part of a `View` that does not depend on the search space."""

    def __init__(self, given: Fields) -> None:
        if excluded := given.excluded_clusters:
            absent = {"nodes": 0, "hosts": ()}
            clusters = (x.model_copy(update=absent) if x in excluded else x for x in given.clusters)
            given = given.model_copy(update={"clusters": tuple(clusters)})
        assert given.training is not None
        self.given = given
        self.clusters, self.model, self.training = given.clusters, given.model, given.training
        self.search = given.search
        self.costs = cost_rules(given)
        self.index = {cluster.name: index for index, cluster in enumerate(self.clusters)}
        self.alive = tuple(index for index, cluster in enumerate(self.clusters) if cluster.nodes)
        """The clusters that have nodes."""
        self.gpus = sum(cluster.gpus for cluster in self.clusters)
        self.constants = [self._constants(cluster) for cluster in self.clusters]
        self.network = SpreadNetwork(given, self.constants)

    def _constants(self, cluster: Cluster) -> Calibration:
        """Return the calibration constants of a cluster."""
        if self.costs.prices_layouts:
            return cluster.constants(self.training.effective_framework)
        if cluster.calibration is not None or self.model is None:
            return cluster.calibration or Calibration()
        return cluster.default_calibration()

    @functools.cached_property
    def transformer(self) -> Transformer:
        """The shared description of the `model`."""
        assert self.model is not None
        return self.model.transformer()

    def places(self, plan: PipelinePlan) -> list[Place]:
        """Return the GPUs of each stage, with defaults filled in; context ranks are replicas."""
        next_gpu, places = [0] * len(self.clusters), []
        for stage in plan.stages:
            parts = []
            for host in stage.hosts:
                cluster = self.index[host.cluster]
                replicas = (host.replicas or plan.data) * plan.context
                first = (
                    next_gpu[cluster] + -next_gpu[cluster] % stage.tensor
                    if host.first_gpu is None
                    else host.first_gpu
                )
                next_gpu[cluster] = max(next_gpu[cluster], first + replicas * stage.tensor)
                parts.append(Part(cluster, first, replicas))

            spread = 0
            if stage.hosts[0].cluster in plan.spread:
                layout = Degrees.of(plan).layout(self.training, stage.tensor, stage.recompute)
                spread = int(block_gpus(layout))
            places.append(Place(stage.tensor, tuple(parts), spread))
        return places

    def capacity(self, place: Place) -> float:
        """Return the memory of the smallest GPU of a stage."""
        return min(self.clusters[part.cluster].gpu.memory for part in place.parts)
