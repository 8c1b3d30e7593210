"""Checks the values `apply`, `extraObjects` and `federation.service`. Each function yields what is wrong."""

import os
import shutil
from pathlib import Path

import yaml

import jobs
import platforms
import rules


def objects(helm, *sets):
    made = helm.render(Path(__file__).with_name("values") / "additions.yaml", sets)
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
if "NODE" in os.environ and shutil.which("curl"):
    ALL += (job_applies_the_value_and_prunes_on_request,)
