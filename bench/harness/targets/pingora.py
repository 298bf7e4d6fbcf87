"""The proxy in bench/pingora, with the allocator of Portcullis."""

import json

from ..target import POOL_SIZE, Arguments, Target


class Pingora(Target):
    features = ("mlkem",)

    def configure(self) -> Arguments:
        config = {
            "listen": self.address,
            "workers": self.workers,
            "pool_size": POOL_SIZE,
            "certificates": {c.host: str(c.chain_and_key) for c in self.certificates},
            "endpoints": self.endpoints,
            "access_log": self.site.access_log,
            "grpc": self.site.backend == "grpc",
        }
        return [self.write("pingora.json", json.dumps(config))]

    def environment(self) -> dict[str, str]:
        return {"LD_PRELOAD": "libjemalloc.so.2"}
