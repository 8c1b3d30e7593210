"""The settings for blobs, and the hook that copies the blobs of pods from an earlier chart."""

import json
import os
import re
import shutil

import cases
import cluster
import jobs
import platforms
import rules
import yaml
from ports import reserve_port

POLICY_IN_ENV = ["extraEnv[0].name=PEAT_BLOB_POLICY,extraEnv[0].value=maps=eager"]


def variables(helm, *values):
    return {name: found.get("value") for name, found in rules.environment(platforms.objects(helm, *values)).items()}


def pods_fetch_all_blobs_that_no_policy_excludes(helm):
    for values, policy, warning in [
        ([], "*=eager", None),
        (["blobPolicy=archive=pinned"], "archive=pinned,*=eager", None),
        (["blobPolicy=maps=lazy"], "maps=lazy,*=eager", "maps=lazy"),
        (["blobPolicy=maps=eager\\, *=small"], "maps=eager,*=small", "*=small"),
        (POLICY_IN_ENV, "maps=eager", "*=lazy"),
    ]:
        if (found := variables(helm, *values)["PEAT_BLOB_POLICY"]) != policy:
            yield f"{values}: the policy is {found}"
        notes = helm.render(None, [platforms.SECRET, *values])["NOTES.txt"]
        found = re.search(r"blob policy (\S+), .*EACH ROLLOUT LOSES", notes, re.DOTALL)
        if (found and found[1]) != warning:
            yield f"{values}: the notes are\n{notes}"


def pods_know_their_grace_period_and_disk(helm):
    for values, wanted in [
        ([], ["30", "true", None, None]),
        (["persistence.enabled=true", "persistence.ephemeralSizeLimit=1G", "terminationGracePeriodSeconds=100"], ["90", None, None, None]),
        (["persistence.ephemeralSizeLimit=10Gi"], ["30", "true", "8589934592", "10200547328"]),
        (["persistence.ephemeralSizeLimit=10Gi", "resources.limits.ephemeral-storage=1G"], ["30", "true", "800000000", "950000000"]),
        (["persistence.ephemeralSizeLimit=1G", "extraEnv[0].name=PEAT_BLOB_MAX_BYTES,extraEnv[0].value=1MB"], ["30", "true", "1MB", "950000000"]),
    ]:
        found = variables(helm, *values)
        if (found := [found.get(f"PEAT_{name}") for name in ("HANDOVER_SECS", "EPHEMERAL", "BLOB_MAX_BYTES", "COMPACTION_MAX_BYTES")]) != wanted:
            yield f"{values}: {found} instead of {wanted}"


def hook(helm, is_earlier=True, ready=(0, 1, 2)):
    """Returns the pod of the hook for an upgrade that also changes the secret and the port, or None."""
    kinds = {"api/v1": {**cluster.KINDS["api/v1"], "pods": "Pod"}, "apis/batch/v1": {"jobs": "Job"}}
    with cluster.Cluster({"old": cases.SECRET, "new": cases.SECRET}, kinds) as server:
        to = helm.connect(server.kubeconfig())
        assert not (message := helm.apply(to.install, ["existingSecret=old"])), message
        container = server.objects["apis/apps/v1/namespaces/default/statefulsets/peat-mesh"]["spec"]["template"]["spec"]["containers"][0]
        container["env"] = [found for found in container["env"] if not is_earlier or found["name"] != "PEAT_HANDOVER_SECS"]
        for number in range(3):
            server.objects[f"api/v1/namespaces/default/pods/peat-mesh-{number}"] = {
                "apiVersion": "v1",
                "kind": "Pod",
                "status": {"conditions": [{"type": "Ready", "status": str(number in ready)}]},
            }
        made = to.render(helm.chart, helm.values(["existingSecret=new", "brokerPort=9000"]), name="peat-mesh", is_upgrade=True)
    job = yaml.safe_load(made["peat-mesh/templates/upgrade-blobs.yaml"])
    return job and job["spec"]["template"]["spec"]


def only_ready_pods_of_an_earlier_chart_get_the_hook(helm):
    if hook(helm, is_earlier=False) or hook(helm, ready=[1]):
        yield "there is a hook without a need"
    pod = hook(helm, ready=[1, 2])
    if (found := re.findall(r"http://peat-mesh-(\d)\.\S+:(\d+)", pod["containers"][0]["args"][0])) != [("1", "8081"), ("2", "8081")]:
        yield f"the hook uses the pods and ports {found}"
    if pod["volumes"][0]["secret"]["secretName"] != "old":
        yield "the hook does not use the installed secret"


def hook_copies_all_blobs_to_the_first_pod(helm):
    ports = [(reserve_port(), reserve_port()) for _ in range(3)]
    peers = ",".join(f"peat-mesh-{number}@127.0.0.1:{quic}" for number, (_, quic) in enumerate(ports))
    script = hook(helm)["containers"][0]["args"][0]
    script = re.sub(r"http://peat-mesh-(\d)\.\S+?:8081", lambda pod: f"http://127.0.0.1:{ports[int(pod[1])][0]}", script)
    with jobs.Shell() as shell:
        on = [f"export PEAT_BROKER_PORT={http}; cd {shell.folder}; " for http, _ in ports]
        for number, (_, quic) in enumerate(ports):
            node = {"HOSTNAME": f"peat-mesh-{number}", "PEAT_DISCOVERY": "static", "PEAT_STATIC_PEERS": peers}
            node.update(PEAT_IROH_BIND_PORT=str(quic), PEAT_DATA_DIR=shell.folder / f"data-{number}", PEAT_HTTP_ACCESS="token")
            shell.start(on[number] + shell.node_command(node["HOSTNAME"]), **node)
        # With a small page, the lists have several.
        script = script.replace("/lists", str(shell.folder)).replace("limit=1000", "limit=7").replace("-l 256", "-l 16")
        shell.run(script)
        shell.run(on[1] + "head -c 3000000 /dev/urandom | peat-mesh-node blob put -")
        shell.run(on[2] + "seq 40 | split -l 1 - small-; peat-mesh-node blob put small-*")
        shell.run(script)
        if (count := len(json.loads(shell.run(on[0] + "peat-mesh-node blob ls --json")))) != 41:
            yield f"the first pod has {count} of 41 blobs"


ALL = [pods_fetch_all_blobs_that_no_policy_excludes, pods_know_their_grace_period_and_disk, only_ready_pods_of_an_earlier_chart_get_the_hook]


def runnable():
    """`jobs` reports a missing program."""
    return [hook_copies_all_blobs_to_the_first_pod] if "NODE" in os.environ and shutil.which("curl") else []
