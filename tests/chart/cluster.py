"""An API server on loopback that only stores objects, so that Helm can install and upgrade the chart. No pod runs.

Its user has permissions in one namespace only, so an install fails if the chart looks at anything outside of it.
"""

import base64
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import yaml

# The kinds of the chart with default values and a relay, and those that it could look up.
KINDS = {
    "api/v1": {
        "configmaps": "ConfigMap",
        "persistentvolumeclaims": "PersistentVolumeClaim",
        "secrets": "Secret",
        "serviceaccounts": "ServiceAccount",
        "services": "Service",
    },
    "apis/apps/v1": {"deployments": "Deployment", "statefulsets": "StatefulSet"},
    "apis/policy/v1": {"poddisruptionbudgets": "PodDisruptionBudget"},
    "apis/rbac.authorization.k8s.io/v1": {"rolebindings": "RoleBinding", "roles": "Role"},
    "apis/storage.k8s.io/v1": {"storageclasses": "StorageClass"},
}
VERBS = ["create", "delete", "get", "list", "patch"]
NOT_FOUND = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "code": 404}
FORBIDDEN = {**NOT_FOUND, "reason": "Forbidden", "code": 403}
# The media type of the schema, which has no types here, so that Helm accepts every object.
SCHEMA_TYPE = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf"

# Defaults of a real API server.
POD = {"dnsPolicy": "ClusterFirst", "restartPolicy": "Always", "schedulerName": "default-scheduler"}
CONTAINER = {"terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File"}
PROBE = {"timeoutSeconds": 1, "periodSeconds": 10, "successThreshold": 1, "failureThreshold": 3}
# How a real API server writes the quantities of the tests.
QUANTITIES = {"1024Mi": "1Gi", "0.5": "500m"}


def as_stored(template):
    """Returns a pod template with the changes that a real API server makes."""
    pod = {**POD, **template["spec"], "serviceAccount": template["spec"]["serviceAccountName"]}
    pod["containers"] = [container_as_stored(container) for container in pod["containers"]]
    return {"metadata": {"creationTimestamp": None, **template["metadata"]}, "spec": pod}


def container_as_stored(container):
    container = {**CONTAINER, **container}
    for key in (key for key in container if key.endswith("Probe")):
        get = {"scheme": "HTTP", **container[key]["httpGet"]}
        container[key] = {**PROBE, **container[key], "httpGet": get}
    for variable in container["env"]:
        variable.get("valueFrom", {}).get("fieldRef", {}).setdefault("apiVersion", "v1")
        if variable.get("value") == "":
            del variable["value"]
    for amounts in container["resources"].values():
        amounts.update({name: QUANTITIES.get(str(amount), str(amount)) for name, amount in amounts.items()})
    return container


class Cluster:
    """The API server. It runs until the `with` block ends."""

    def __init__(self, secrets, kinds=None):
        """Starts with Secrets of these names and formation secrets. `kinds` adds to `KINDS`."""
        self.kinds = {**KINDS, **(kinds or {})}
        self.objects = {
            f"api/v1/namespaces/default/secrets/{name}": {
                "apiVersion": "v1",
                "kind": "Secret",
                "metadata": {"name": name, "namespace": "default"},
                "data": {"formation-secret": base64.b64encode(secret.encode()).decode()},
            }
            for name, secret in secrets.items()
        }
        self.server = ThreadingHTTPServer(("127.0.0.1", 0), self.handler())
        self.server.daemon_threads = True

    def __enter__(self):
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.server.shutdown()
        self.server.server_close()

    def kubeconfig(self):
        cluster = {"name": "test", "cluster": {"server": f"http://127.0.0.1:{self.server.server_port}"}}
        context = {"name": "test", "context": {"cluster": "test", "user": "test"}}
        user = {"name": "test", "user": {}}
        return json.dumps({"clusters": [cluster], "contexts": [context], "users": [user], "current-context": "test"})

    def find(self, path):
        """Returns the response to a GET."""
        if path == "version":
            return {"major": "1", "minor": "32", "gitVersion": "v1.32.4"}
        if path == "api":
            return {"kind": "APIVersions", "versions": ["v1"]}
        if path == "apis":
            versions = [{"groupVersion": group.removeprefix("apis/"), "version": "v1"} for group in self.kinds]
            groups = [{"name": of["groupVersion"].split("/")[0], "versions": [of]} for of in versions[1:]]
            return {"kind": "APIGroupList", "groups": groups}
        if path in self.kinds:
            kinds = [{"name": name, "kind": kind, "namespaced": True, "verbs": VERBS} for name, kind in self.kinds[path].items()]
            return {"kind": "APIResourceList", "groupVersion": path.split("/", 1)[1], "resources": kinds}
        if path.rpartition("/")[0] in self.kinds:
            return FORBIDDEN
        if path.endswith("/persistentvolumeclaims"):
            items = [found for key, found in self.objects.items() if key.startswith(path)]
            return {"apiVersion": "v1", "kind": "PersistentVolumeClaimList", "items": items}
        return {"paths": {}} if path == "openapi/v3" else self.objects.get(path)

    def store(self, path, found):
        for key, text in found.pop("stringData", {}).items():
            found.setdefault("data", {})[key] = base64.b64encode(text.encode()).decode()
        if found["kind"] == "StatefulSet":
            found["spec"]["template"] = as_stored(found["spec"]["template"])
            count, update = found["spec"]["replicas"], found["spec"]["updateStrategy"].get("rollingUpdate") or {}
            found["status"] = {"replicas": count, "updatedReplicas": count - update.get("partition", 0)}
        self.objects[path] = found
        return found

    def handler(cluster):
        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def answer(self, found, kind="application/json"):
                body = b"" if found == "" else json.dumps(found or NOT_FOUND).encode()
                self.send_response(404 if found is None else 403 if found is FORBIDDEN else 200)
                self.send_header("content-type", kind)
                self.send_header("content-length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def path_and_body(self):
                body = self.rfile.read(int(self.headers.get("content-length", 0)))
                return self.path.partition("?")[0].strip("/"), yaml.safe_load(body)

            def do_GET(self):
                path, _ = self.path_and_body()
                if path == "openapi/v2":
                    self.answer("", SCHEMA_TYPE)
                else:
                    self.answer(cluster.find(path))

            def do_PATCH(self):  # Server-side apply creates an object, or replaces the fields that Helm has set before.
                self.answer(cluster.store(*self.path_and_body()))

            def do_DELETE(self):
                path, _ = self.path_and_body()
                self.answer(cluster.objects.pop(path, None))

            def log_message(self, *_):
                pass

        return Handler
