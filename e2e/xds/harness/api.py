"""An administrator's client of the API server."""

import http.client
import json
import pathlib
import re
import ssl

from .objects import Object, manifest

IMMEDIATELY = {"gracePeriodSeconds": 0}


class Api:
    def __init__(self, folder: pathlib.Path) -> None:
        """`folder` was prepared by e2e/tools/controlplane/init.sh."""
        self.folder = folder
        self.kubeconfig = folder / "admin.kubeconfig"
        (port,) = re.findall(r"https://127\.0\.0\.1:(\d+)", self.kubeconfig.read_text())
        context = ssl.create_default_context(cafile=folder / "ca.crt")
        context.load_cert_chain(folder / "admin.crt", folder / "admin.key")
        self._connection = http.client.HTTPSConnection("127.0.0.1", int(port), context=context, timeout=60)

    def close(self) -> None:
        self._connection.close()

    def get(self, kind: str, key: str) -> Object:
        return self._request("GET", _path(manifest(kind, key)))

    def apply(self, item: Object) -> Object:
        """Creates or replaces an object, and then its status if it has one."""
        query = "?fieldManager=test&force=true&fieldValidation=Strict"
        stored = self._request("PATCH", _path(item) + query, item, "application/apply-patch+yaml")
        if "status" in item:
            patch = {"status": item["status"]}
            stored = self._request("PATCH", f"{_path(item)}/status", patch, "application/merge-patch+json")
        return stored

    def delete(self, kind: str, key: str) -> None:
        self._request("DELETE", _path(manifest(kind, key)), IMMEDIATELY)

    def delete_all(self, kind: str, namespace: str) -> None:
        self.delete(kind, f"{namespace}/")

    def token(self, account: str, **spec: object) -> str:
        path = _path(manifest("ServiceAccount", account)) + "/token"
        return str(self._request("POST", path, {"spec": spec})["status"]["token"])

    def kubeconfig_of(self, account: str) -> pathlib.Path:
        path = self.folder / f"{account.replace('/', '-')}.kubeconfig"
        path.write_text(
            self.kubeconfig.read_text().split("users:")[0]
            + f"users: [{{ name: account, user: {{ token: {self.token(account)} }} }}]\n"
            + "contexts: [{ name: test, context: { cluster: test, user: account } }]\n"
            + "current-context: test\n"
        )
        return path

    def _request(self, method: str, path: str, body: object = None, media_type: str = "application/json") -> Object:
        self._connection.request(method, path, None if body is None else json.dumps(body), {"content-type": media_type})
        response = self._connection.getresponse()
        answer: Object = json.load(response)
        assert response.status < 300, f"{method} {path}: {answer.get('message')}"
        return answer


def _path(item: Object) -> str:
    root = "/api" if item["apiVersion"] == "v1" else "/apis"
    namespace = item["metadata"].get("namespace")
    scope = f"/namespaces/{namespace}" if namespace else ""
    plural = re.sub("y$", "ie", item["kind"].lower()) + "s"
    return f"{root}/{item['apiVersion']}{scope}/{plural}/{item['metadata']['name']}".removesuffix("/")
