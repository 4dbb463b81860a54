"""Issue the requests of a JSON export to SeQUeNCe's default protocols."""

import json
import sys
from collections import defaultdict
from pathlib import Path
from tempfile import TemporaryDirectory

from sequence.app.request_app import RequestApp
from sequence.kernel.event import Event
from sequence.kernel.process import Process
from sequence.topology.router_net_topo import RouterNetTopo

export = json.loads(Path(sys.argv[1]).read_text())
fidelities = defaultdict(list)  # of the delivered pairs, by request


class Recorder(RequestApp):
    def get_memory(self, info):
        count, fidelity = self.memory_counter, info.fidelity
        super().get_memory(info)
        if self.memory_counter > count:
            fidelities[self.memo_to_reservation[info.index].identity].append(fidelity)


with TemporaryDirectory() as folder:
    path = Path(folder, "topology.json")
    path.write_text(json.dumps(export["topology"]))
    network = RouterNetTopo(str(path))
routers = {router.name: router for router in network.get_nodes_by_type("QuantumRouter")}
apps = [Recorder(router) for router in routers.values()]
timeline = network.get_timeline()
timeline.init()
for identity, request in enumerate(export["requests"]):
    keys = "responder", "start_ps", "end_ps", "memory_size", "fidelity"
    arguments = [request[key] for key in keys]
    router = routers[request["initiator"]]
    process = Process(router, "reserve_net_resource", arguments, {"identity": identity})
    timeline.schedule(Event(request["issue_ps"], process))
timeline.run()
