"""workers.py CA NAMESPACE stands in for the kubelets and the storage driver. It runs no container."""

import http.client
import json
import ssl
import sys
import time
from typing import Any

Object = dict[str, Any]

server = http.client.HTTPSConnection("127.0.0.1", 6443, context=ssl.create_default_context(cafile=sys.argv[1]))
namespace = f"namespaces/{sys.argv[2]}"


def call(method: str, path: str, body: Object | None = None) -> Object:
    kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
    headers = {"Authorization": "Bearer token", "Content-Type": kind}
    server.request(method, f"/api/v1/{path}", json.dumps(body) if body else None, headers)
    response = server.getresponse()
    reply: Object = json.load(response)
    if response.status >= 400 and response.status not in (404, 409):  # the next round sees what has changed
        sys.exit(f"{method} {path}: {reply['message']}")
    return reply


def provision(claim: Object) -> None:
    """Creates a claim's volume once the scheduler has chosen a worker for it."""
    meta, spec = claim["metadata"], claim["spec"]
    if "volume.kubernetes.io/selected-node" in meta.get("annotations", {}) and "volumeName" not in spec:
        call("POST", "persistentvolumes", {"metadata": {"name": meta["uid"]}, "spec": {
            "accessModes": spec["accessModes"],
            "capacity": spec["resources"]["requests"],
            "claimRef": {key: meta[key] for key in ("namespace", "name", "uid")},
            "csi": {"driver": "workers.example.com", "volumeHandle": meta["uid"]},
            "storageClassName": spec["storageClassName"],
        }})


def run(pod: Object, secret: Object) -> None:
    """Completes a Job's pod. A node's pod is ready if it has its key, and has not left the cluster."""
    meta = pod["metadata"]
    path = f"{namespace}/pods/{meta['name']}"
    if "deletionTimestamp" in meta:
        call("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": meta["uid"]}})
        return
    phase = "Succeeded" if pod["spec"]["restartPolicy"] == "Never" else "Running"
    ready = str(f"{meta['name']}.node.key" in secret and "left" not in meta.get("annotations", {}))
    if not any((c["type"], c["status"]) == ("Ready", ready) for c in pod["status"]["conditions"]):
        status = {"phase": phase, "conditions": [{"type": "Ready", "status": ready}]}
        call("PATCH", f"{path}/status", {"metadata": {"resourceVersion": meta["resourceVersion"]}, "status": status})


while True:
    for claim in call("GET", f"{namespace}/persistentvolumeclaims")["items"]:
        provision(claim)
    secret = call("GET", f"{namespace}/secrets/phonond").get("data", {})
    for pod in call("GET", f"{namespace}/pods?fieldSelector=spec.nodeName!=")["items"]:
        run(pod, secret)
    time.sleep(0.3)
