"""The xDS client of a simulated ztunnel."""

import enum
from collections.abc import Callable

from .messages import ADDRESS, AUTHORIZATION, Message
from .model import Model
from .stream import Credentials, Stream, identity


class Release(enum.Enum):
    """At a reconnect, ztunnel 1.30 names what it holds with empty versions, and 1.31 with those that it got."""

    V1_30 = enum.auto()
    V1_31 = enum.auto()


class Node:
    """Handles responses only in `poll`, so a test sees each state of the model."""

    def __init__(self, name: str, credentials: Credentials, release: Release) -> None:
        self.name = name
        self.model = Model(name)
        self.stream: Stream | None = None
        # The responses of the current stream.
        self.responses: list[Message] = []
        self.after_response: Callable[[], None] = lambda: None
        # A stalled node keeps its stream, and answers nothing.
        self.is_stalled = False
        # The node rejects the policy with this name.
        self.rejects: str | None = None
        self._credentials = credentials
        self._release = release
        self._reconnect: Callable[[], None] = lambda: None

    def connect(self, address: str, claimed_node: str | None = None) -> None:
        self.disconnect()
        self._reconnect = lambda: self.connect(address, claimed_node)
        self.responses = []
        self.stream = Stream(address, self._credentials)
        for type_url in (ADDRESS, AUTHORIZATION):
            versions = self.model.versions[type_url]
            if self._release is Release.V1_30:
                versions = dict.fromkeys(versions, "")
            claims = identity(claimed_node or self.name)
            self.stream.send(node=claims, type_url=type_url, initial_resource_versions=versions)

    def disconnect(self) -> None:
        if self.stream:
            self.stream.close()
        self.stream = None

    def check_ready(self) -> None:
        missing = {ADDRESS, AUTHORIZATION} - {response.type_url for response in self.responses}
        assert not missing, f"{self.name} has no response for {missing}; status: {self.stream and self.stream.status}"

    def poll(self) -> None:
        if self.stream is None or self.is_stalled:
            return

        # The status is set after the last response, so reading it first loses none.
        status = self.stream.status
        if self.stream.responses.empty():
            # A replica ends its streams when it renews its certificate, and ztunnel comes back.
            if status and status.code == "OK":
                self._reconnect()
            return

        response = self.stream.responses.get()
        assert response.nonce, "a response has no nonce"
        assert self.stream.responses.empty(), f"{self.name} got a response before it answered the previous one"
        self.responses.append(response)

        # The good resources of a rejected response still apply.
        error = None
        for resource in list(response.resources):
            if resource.name == self.rejects:
                response.resources.remove(resource)
                error = {"code": 0, "message": f"{resource.name}: unknown enum value"}
        self.model.apply(response)
        self.after_response()
        self.stream.send(type_url=response.type_url, response_nonce=response.nonce, error_detail=error)
