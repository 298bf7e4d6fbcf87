"""The base of tests that need the cluster: two replicas for the whole run, and nodes for each test."""

import atexit
import functools
import os
import pathlib
import time
import unittest
from collections.abc import Callable

from .api import Api
from .node import Node, Release
from .objects import ROOT_NAMESPACE, manifest, pod_spec
from .programs import NODE_ACCOUNT, Program, Replica
from .stream import Credentials

DEADLINE = float(os.environ.get("DEADLINE", "50"))
NAMESPACES = (ROOT_NAMESPACE, "shop", "web", "markers")


@functools.cache
def _shared_cluster() -> tuple[Api, list[Replica]]:
    api = Api(pathlib.Path(os.environ["CONTROL_PLANE"]))
    atexit.register(api.close)
    for namespace in NAMESPACES:
        api.apply(manifest("Namespace", namespace))
    api.apply(manifest("ServiceAccount", NODE_ACCOUNT))

    replicas = [Replica(name, api.kubeconfig) for name in ("ca-0", "ca-1")]
    for replica in replicas:
        atexit.register(replica.stop)
    return api, replicas


class ClusterCase(unittest.TestCase):
    def setUp(self) -> None:
        self.api, self.replicas = _shared_cluster()
        self.nodes: list[Node] = []
        self._programs: list[Program] = [*self.replicas]
        self.addCleanup(self._empty_cluster)
        for replica in self.replicas:
            self.eventually(replica.check_ready)
        self.roots: str = self.eventually(
            lambda: self.api.get("ConfigMap", f"{ROOT_NAMESPACE}/istio-ca-root-cert")["data"]["root-cert.pem"]
        )

    def eventually[T](self, check: Callable[[], T]) -> T:
        """Lets the nodes work until `check` raises nothing. A fault that a node finds fails at once."""
        deadline = time.monotonic() + DEADLINE
        while True:
            for node in self.nodes:
                node.poll()
            try:
                return check()
            except (AssertionError, LookupError, ConnectionError) as error:
                if time.monotonic() > deadline:
                    error.add_note("\n".join(program.log() for program in self._programs))
                    raise
            time.sleep(0.01)

    def own[P: Program](self, program: P) -> P:
        """Stops the program at the end of the test."""
        self._programs.append(program)
        self.addCleanup(program.stop)
        return program

    def credentials(self, node: str, account: str = NODE_ACCOUNT) -> Credentials:
        """Creates a pod of the account on the node, and a token that is bound to it."""
        pod = f"{account}-{node}"
        self.api.apply(manifest("Pod", pod, spec=pod_spec(node, account.split("/")[1])))
        bound = {"apiVersion": "v1", "kind": "Pod", "name": pod.split("/")[1]}
        return Credentials(self.roots, self.api.token(account, audiences=["istio-ca"], boundObjectRef=bound))

    def add_node(self, name: str, release: Release = Release.V1_30) -> Node:
        node = Node(name, self.credentials(name), release)
        self.nodes.append(node)
        self.addCleanup(node.disconnect)
        return node

    def connect(self, node: Node, replica: Replica, claimed_node: str | None = None) -> Node:
        """Waits for a response of each type. Like ztunnel, tries again if the replica does not know its pod yet."""

        def check() -> None:
            if node.stream and node.stream.status:
                refusal = node.stream.status
                time.sleep(0.2)
                node.connect(replica.address, claimed_node)
                raise AssertionError(f"{node.name} is refused: {refusal}")
            node.check_ready()

        node.connect(replica.address, claimed_node)
        self.eventually(check)
        return node

    def _empty_cluster(self) -> None:
        for namespace in NAMESPACES:
            for kind in ("AuthorizationPolicy", "PeerAuthentication", "EndpointSlice", "Service"):
                self.api.delete_all(kind, namespace)
            # The API server caches its reviews of tokens, so the pods of the nodes stay.
            if namespace != ROOT_NAMESPACE:
                self.api.delete_all("Pod", namespace)
