"""Checks that the chart and its documentation fit the systems around them. Each function yields what does not fit."""

import re
import subprocess
import tempfile
from pathlib import Path

import yaml

import cases
import cluster
import rules

ROOT = Path(__file__).resolve().parents[2]
SECRET = "existingSecret=same"
IDS = ("runAsUser", "runAsGroup", "fsGroup")
OPENSHIFT = {"apis/security.openshift.io/v1": {"securitycontextconstraints": "SecurityContextConstraints"}}


def objects(helm, *sets, **more):
    made = helm.render(None, [SECRET, *sets], **more)
    return [found for path, text in made.items() if path != "NOTES.txt" for found in yaml.safe_load_all(text) if found]


def pods(value):
    """Yields the specifications of all pods in objects."""
    if isinstance(value, dict) and "containers" in value:
        yield value
    elif isinstance(value, (dict, list)):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from pods(inner)


def ids(found):
    return [[pod["securityContext"].get(key) for key in IDS] for pod in pods(found)]


def openshift_assigns_the_ids_of_all_pods(helm):
    found = ids(objects(helm, "openshift=true,relay.enabled=true,backup.enabled=true"))
    if found != [[None] * 3] * 5:
        yield f"with openshift=true: {found}"
    for kinds, sets, expected in (
        ({}, [], [65532] * 3),
        (OPENSHIFT, [], [None] * 3),
        (OPENSHIFT, ["openshift=false"], [65532] * 3),
        (OPENSHIFT, ["podSecurityContext.runAsUser=1000660000"], [1000660000, None, None]),
    ):
        with cluster.Cluster(cases.IN_CLUSTER, kinds) as server:
            refusal = helm.apply(helm.connect(server.kubeconfig()).install, [SECRET, *sets])
            if ids(server.objects) != [expected]:
                yield f"{list(kinds)} {sets}: {refusal or ids(server.objects)}"


def policy_allows_dns_and_api_servers_of_all_distributions(helm):
    (policy,) = rules.of_kind(objects(helm, "networkPolicy.enabled=true"), "NetworkPolicy")
    found = {f"{port['protocol']} {port['port']}" for rule in policy["spec"]["egress"] if "to" not in rule for port in rule["ports"]}
    yield from found ^ {"UDP 53", "TCP 53", "UDP 5353", "TCP 5353", "TCP 443", "TCP 6443", "TCP 8443", "TCP 16443"}


def policy_allows_the_ports_of_identity_providers(helm):
    issuers = "a: issuer=https://a1.example:9443/realms/2 audience=x; b: issuer=http://dex1 keys=http://[fd00::1]:5556/keys audience=x"
    (policy,) = rules.of_kind(objects(helm, "networkPolicy.enabled=true", f"auth.issuers={issuers}"), "NetworkPolicy")
    found = [[port["port"] for port in rule["ports"]] for rule in policy["spec"]["egress"]]
    if [443, 9443, 80, 5556] not in found:
        yield found


def policy_admits_the_tunnel_and_the_probes_of_ambient_mode(helm):
    made = objects(helm, "networkPolicy.enabled=true,networkPolicy.brokerFrom[0].podSelector.matchLabels.app=client,relay.enabled=true")
    (policy,) = (found["spec"] for found in rules.of_kind(made, "NetworkPolicy") if rules.name(found) == "peat-mesh")

    def peers(direction, key, port):
        return [rule.get(key) for rule in policy[direction] if {"port": port, "protocol": "TCP"} in rule["ports"]]

    clients, probes = peers("ingress", "from", 8081)
    if peers("ingress", "from", 15008) != [clients]:
        yield "the tunnel is not open to exactly the clients of the HTTP API"
    if [peer["ipBlock"]["cidr"] for peer in probes] != ["169.254.7.127/32", "fd16:9254:7127:1337:ffff:ffff:ffff:ffff/128"]:
        yield probes
    if peers("egress", "to", 15008) != [[{"podSelector": rules.of_kind(made, "Deployment")[0]["spec"]["selector"]}]]:
        yield "the tunnel does not lead to exactly the relay"


def documented_values_for_istio_reach_all_pods_and_the_service(helm):
    section = (ROOT / "docs/reference/kubernetes.md").read_text().partition("\n## Istio\n")[2].partition("\n## ")[0]
    with tempfile.NamedTemporaryFile("w") as values:
        values.write("".join(re.findall(r"```yaml\n(.*?)```", section, re.DOTALL)))
        values.flush()
        made = helm.render(values.name, [SECRET, "relay.enabled=true,backup.enabled=true,apply.prune=true"])
    made = [found for path, text in made.items() if path != "NOTES.txt" for found in yaml.safe_load_all(text) if found]
    for found in made:
        pod = found.get("spec", {}).get("jobTemplate", found).get("spec", {}).get("template", found)
        if any(pods(pod)) and not rules.selects({"istio.io/dataplane-mode": "none", "sidecar.istio.io/inject": "false"}, rules.labels(pod)):
            yield f"the pods of {found['kind']} {rules.name(found)} stay in the mesh"
    hosts = [found["spec"]["host"] for found in rules.of_kind(made, "DestinationRule")]
    if hosts != ["peat-mesh-broker.default.svc.cluster.local"]:
        yield hosts


def documented_restore_fails_with_its_job(_helm):
    function = re.search(r"restore\(\) \{.*?\n}", (ROOT / "docs/kubernetes.md").read_text(), re.DOTALL)[0]
    for conditions, expected in (("SuccessCriteriaMet Complete", 0), ("FailureTarget Failed", 1)):
        script = f"kubectl() {{ echo {conditions}; }}\n{function}\nrestore list"
        status = subprocess.run(["sh", "-c", script], capture_output=True, timeout=60, check=False).returncode
        if status != expected:
            yield f"{conditions}: status {status}"


def long_release_names_make_valid_and_distinct_names(helm):
    everything = "backup.enabled=true,relay.enabled=true,federation.enabled=true,federation.cluster=a"
    releases = ["peat-mesh".ljust(length, "x") for length in (45, 46, 51, 53)]
    jobs = []
    for release in releases:
        made = objects(helm, everything, release=release)
        jobs += map(rules.name, rules.of_kind(made, "CronJob"))
        for found in made:
            if len(rules.name(found)) > (52 if found["kind"] in ("CronJob", "StatefulSet") else 63):
                yield f"{found['kind']} {rules.name(found)} is too long"
    if len(set(jobs)) != len(releases) or jobs[0] != f"{releases[0]}-backup":
        yield f"the CronJobs are {jobs}"


def notes_repair_the_relay_when_its_ports_change(helm):
    with cluster.Cluster(cases.IN_CLUSTER) as server:
        to, sets = helm.connect(server.kubeconfig()), [SECRET, "relay.enabled=true"]
        helm.apply(to.install, sets)
        for change, expected in (
            ("image.tag=new", False),
            ("relay.port=4000", True),
            ("relay.service.type=NodePort,relay.service.nodePort=31340", True),
            ("image.tag=newer", False),
            ("relay.service.type=LoadBalancer,relay.port=4001", True),
        ):
            sets.append(change)
            notes = to.upgrade(helm.chart, "peat-mesh", helm.values(sets))["notes"]
            if ("kubectl apply --server-side" in notes) != expected:
                yield f"{change}: {notes}"


def traefik_keeps_a_client_at_one_pod(helm):
    made = objects(helm, "ingress.enabled=true,ingress.hosts={mesh.example.org},tlsSecret=tls,service.annotations.own=kept")
    (found,) = (service["metadata"]["annotations"] for service in made if rules.name(service) == "peat-mesh-broker")
    prefix = "traefik.ingress.kubernetes.io/service."
    if found != {f"{prefix}sticky.cookie": "true", f"{prefix}serversscheme": "https", "own": "kept"}:
        yield found


def documented_commands_wait_for_pods_and_take_new_defaults(_helm):
    for page in [ROOT / "deploy/helm/peat-mesh/README.md", *ROOT.glob("docs/**/*.md")]:
        blocks = re.findall(r"^```.*?^```|^    [^\n]*", page.read_text(), re.DOTALL | re.MULTILINE)
        commands = [line.strip() for block in blocks for line in block.splitlines() if not line.startswith("```")]
        for before, command in zip(["", *commands], commands):
            is_early = command.startswith("helm test") and not before.startswith("kubectl rollout status")
            if is_early or "--reuse-values" in command or "className=nginx" in command:
                yield f"{page.name}: {command}"


ALL = (
    openshift_assigns_the_ids_of_all_pods,
    policy_allows_dns_and_api_servers_of_all_distributions,
    policy_allows_the_ports_of_identity_providers,
    policy_admits_the_tunnel_and_the_probes_of_ambient_mode,
    documented_values_for_istio_reach_all_pods_and_the_service,
    documented_restore_fails_with_its_job,
    long_release_names_make_valid_and_distinct_names,
    notes_repair_the_relay_when_its_ports_change,
    traefik_keeps_a_client_at_one_pod,
    documented_commands_wait_for_pods_and_take_new_defaults,
)
