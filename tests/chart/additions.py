"""Checks the values `apply`, `backup`, `extraObjects` and `federation.service`. Each function yields what is wrong."""

import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import yaml

import engine
import jobs
import platforms
import rules


def objects(helm, *sets, values=None):
    made = helm.render(values or Path(__file__).with_name("values") / "additions.yaml", sets)
    found = (thing for path, text in made.items() if path != "NOTES.txt" for thing in yaml.safe_load_all(text) if thing)
    return {(thing["kind"], rules.name(thing)): thing for thing in found}


def extra_objects_are_templates(helm):
    made = objects(helm)
    if made["ConfigMap", "peat-mesh-object"]["data"] != {"a": "b"} or ("ConfigMap", "peat-mesh-text") not in made:
        yield list(made)


def each_gateway_has_its_own_load_balancer(helm):
    made = objects(helm)
    for number, address, ip in ((0, "first", "2001:db8::1"), (1, "any", None)):
        service = made["Service", f"peat-mesh-{number}-gateway"]
        spec = service["spec"]
        found = [service["metadata"]["annotations"], spec["type"], spec.get("loadBalancerIP"), spec["ports"][0].get("nodePort")]
        if found != [{"pool": "edge", "address": address}, "LoadBalancer", ip, None]:
            yield found
    addresses = rules.environment(list(made.values()))["PEAT_EXTERNAL_ADDR"]["value"]
    if addresses != "peat-mesh-0@[2001:db8::1]:11204":
        yield addresses


def policy_admits_the_job_of_apply(helm):
    made = objects(helm)
    pod = made["Job", "peat-mesh-apply"]["spec"]["template"]
    clients = made["NetworkPolicy", "peat-mesh"]["spec"]["ingress"][1]["from"]
    if not any(rules.selects(client["podSelector"]["matchLabels"], rules.labels(pod)) for client in clients):
        yield clients
    if rules.of_kind(platforms.objects(helm), "Job"):
        yield "there is a job without the value"


def pods_read_the_value_and_are_not_replaced_for_it(helm):
    empty = platforms.objects(helm, "apply=null")
    ruled = platforms.objects(helm, "apply.collections.orders.rule.read=doc.open")
    if rules.pod_of(empty) != rules.pod_of(ruled):
        yield "the first rule replaces the pods"
    for made, wanted in ((empty, {}), (ruled, {"orders": {"rule": {"read": "doc.open"}}})):
        path = Path(rules.environment(made)["PEAT_APPLY_FILE"]["value"])
        (mount,) = (it for it in rules.container_of(made)["volumeMounts"] if it["mountPath"] == str(path.parent))
        (volume,) = (it for it in rules.pod_of(made)["spec"]["volumes"] if it["name"] == mount["name"])
        (files,) = (it for it in rules.of_kind(made, "ConfigMap") if rules.name(it) == volume["configMap"]["name"])
        if yaml.safe_load(files["data"][path.name]) != {"collections": wanted}:
            yield files


def file_reaches_pods_and_job_as_it_is(helm: engine.Library | engine.Binary) -> Iterator[object]:
    text = "  # Köln\r\n  collections:\n    a: {schema: {enum: [NO, on, 010, '{{ x }}', \"\\t\"], <<: {}}}\n\n"
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as values:
        yaml.safe_dump({"existingSecret": "old", "networkPolicy": {"enabled": True}, "apply": {"file": text}}, values)
        values.flush()
        made = objects(helm, values=Path(values.name))
    if made["ConfigMap", "peat-mesh-apply"]["data"] != {"mesh.json": text}:
        yield made["ConfigMap", "peat-mesh-apply"]
    if ("Job", "peat-mesh-apply") not in made:
        yield "there is no job"
    if rules.pod_of(platforms.objects(helm, "apply.file=a")) != rules.pod_of(platforms.objects(helm)):
        yield "the file replaces the pods"


def job_that_is_no_hook_binds_the_backup_claim(helm):
    names = set()
    for tag in ("old", "new"):
        made = platforms.objects(helm, f"backup.enabled=true,image.tag={tag},fullnameOverride={'a' * 52}")
        (job,) = rules.of_kind(made, "Job")
        (claim,) = rules.of_kind(made, "PersistentVolumeClaim")
        (volume,) = job["spec"]["template"]["spec"]["volumes"]
        if volume["persistentVolumeClaim"]["claimName"] != rules.name(claim) or "annotations" in job["metadata"]:
            yield job
        names.add(rules.name(job))
    if len(names) != 2 or max(map(len, names)) > 63:
        yield f"each pod needs a job with a valid name of its own: {names}"


def job_applies_the_value_and_prunes_on_request(helm):
    with jobs.Shell() as shell:
        shell.start_node()
        for prune in ("false", "true"):
            made = objects(helm, f"apply.prune={prune}")
            (shell.folder / "mesh.json").write_text(made["ConfigMap", "peat-mesh-apply"]["data"]["mesh.json"])
            script = made["Job", "peat-mesh-apply"]["spec"]["template"]["spec"]["containers"][0]["args"][0]
            script = script.replace("/etc/peat-mesh-apply", str(shell.folder))
            shell.run(script)
            shell.run("peat-mesh-node index set notes/other --geo doc.a")
            shell.run(script)
            found = shell.run("for kind in collection index rule; do peat-mesh-node $kind list; done")
            wanted = ("30d", "orders/by-state", "doc.total < 100 && doc.note != '$(HOME) {{ x }}'")
            if not all(part in found for part in wanted) or ("notes/other" in found) != (prune == "false"):
                yield f"prune={prune}: {found}"


ALL = (extra_objects_are_templates, each_gateway_has_its_own_load_balancer, policy_admits_the_job_of_apply)
ALL += (pods_read_the_value_and_are_not_replaced_for_it, job_that_is_no_hook_binds_the_backup_claim)
ALL += (file_reaches_pods_and_job_as_it_is,)
if "NODE" in os.environ and shutil.which("curl"):
    ALL += (job_applies_the_value_and_prunes_on_request,)
