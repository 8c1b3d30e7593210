#!/usr/bin/env python3
"""Renders the chart and checks the result. scripts/chart-test.sh runs this.

    check.py                 with Helm as a library (package helm-python-sdk) and all checks
    check.py --update        writes the golden files instead of comparing with them
    check.py --short         leaves out the random secrets and the runs of the jobs
    check.py --long          runs only those
    check.py --helm PATH     with a helm binary, and only the checks that need no Python packages
"""

import base64
import difflib
import hashlib
import json
import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True

import cases  # noqa: E402
import engine  # noqa: E402
import rules  # noqa: E402

ROOT = Path(__file__).resolve().parents[2]
CHART = ROOT / "deploy/helm/peat-mesh"
GOLDEN = ROOT / "deploy/golden"
VALUES = ROOT / "tests/chart/values"
SECRETS = 64

passed, failed = 0, []


def check(what, problems):
    global passed
    problems = list(problems)
    if problems:
        failed.append(what)
        print(f"FAIL: {what}", *(f"  {line}" for problem in problems for line in str(problem).splitlines()), sep="\n")
    else:
        passed += 1
        print(f"ok: {what}")


def differences(path, text, update):
    if update:
        path.write_text(text)
        return
    before = path.read_text() if path.exists() else ""
    shown = path.relative_to(ROOT)
    found = list(difflib.unified_diff(before.splitlines(), text.splitlines(), str(shown), "rendered now", "", "", 2, ""))
    if found:
        yield "\n".join(found)
        yield "if this change is intended, run: scripts/chart-test.sh --update"


def as_one_text(made):
    return "".join(f"---\n# {path}\n{text}\n" for path, text in sorted(made.items()) if path != "NOTES.txt")


def rendered(helm, case, **more):
    file, sets = cases.RENDERED[case]
    return helm.render(file and VALUES / file, sets, **more)


def golden(helm, update, with_notes):
    for case in cases.RENDERED:
        made = rendered(helm, case)
        check(f"golden {case}", differences(GOLDEN / f"{case}.yaml", as_one_text(made), update))
        if with_notes:
            check(f"golden notes of {case}", differences(GOLDEN / f"{case}.notes.txt", made["NOTES.txt"] + "\n", update))


def refusal(helm, sets):
    try:
        helm.render(None, sets)
    except engine.Refused as error:
        return str(error).strip()
    return None


def refusals(helm, update, with_golden):
    messages = []
    for case, (sets, expected) in cases.REFUSED.items():
        message = refusal(helm, sets)
        missing = [f"missing: {part}" for part in expected if part not in (message or "")]
        problems = ["the values were accepted"] if message is None else missing
        secret = "".join(part.partition("formationSecret=")[2] for part in sets)
        if secret and secret in (message or ""):
            problems.append("the message shows the secret")
        check(f"refused: {case}", problems and [*problems, message])
        messages += [f"{case}:", *(f"  {line}".rstrip() for line in (message or "").splitlines())]
    if with_golden:
        check("golden messages", differences(GOLDEN / "bad-values.txt", "\n".join(messages) + "\n", update))


def upgrade(helm, installed, wanted, expected):
    """Installs a release in a cluster and upgrades it. Yields what differs from the expected refusal or success."""
    import cluster

    # With this value, Helm computes no slow checksum of a secret.
    secret = ["existingSecret=same"]
    # Most refusals protect pods without volumes. The upgrade doesn't repeat this value, so the chart has to notice.
    installed = ["persistence.enabled=false", *installed]
    with cluster.Cluster(cases.IN_CLUSTER) as server:
        to = helm.connect(server.kubeconfig())
        if message := helm.apply(to.install, [*secret, *installed]):
            yield f"the install fails: {message}"
        if message := helm.apply(to.upgrade, [*secret, *wanted], dry_run="client"):
            yield f"refused without a look at the cluster: {message}"
        for dry_run in ("server", "none"):
            message = helm.apply(to.upgrade, [*secret, *wanted], dry_run=dry_run)
            if expected is None and message:
                yield f"refused with --dry-run={dry_run}: {message}"
            elif expected and not message:
                yield f"accepted with --dry-run={dry_run}"
            elif expected:
                yield from (f"missing in the message: {part}\n{message}" for part in expected if part not in message)


def keys(schema, definitions, value, path=""):
    """Returns the keys that are in only one of values.yaml and the schema."""
    schema = definitions[schema["$ref"].rsplit("/", 1)[1]] if "$ref" in schema else schema
    if "properties" not in schema or not isinstance(value, dict) or not value:
        return
    for key in set(schema["properties"]) ^ set(value):
        optional = {"/global", "/resources/claims", "/relay/resources/claims", "/updateStrategy/rollingUpdate"}
        if f"{path}/{key}" not in optional and not path.endswith("Probe"):
            yield f"{path}/{key} is in only one of values.yaml and values.schema.json"
    for key, inner in schema["properties"].items():
        yield from keys(inner, definitions, value.get(key), f"{path}/{key}")


def differing(expected, found, path=""):
    for key, value in expected.items():
        if isinstance(value, dict):
            yield from differing(value, found.get(key, {}), f"{path}{key}.")
        elif found.get(key) != value:
            yield f"{path}{key} is {found.get(key)!r}, but {value!r} is promised"


def secrets_are_rendered_correctly(helm, load):
    for _ in range(SECRETS):
        secret = base64.b64encode(os.urandom(32)).decode()
        made = load(helm.render(None, [f"formationSecret={secret}"])["secret.yaml"])
        if made["stringData"]["formation-secret"] != secret:
            yield f"the rendered secret differs from {secret}"
    revoked = "revoked:" + "A" * 160
    values = [f"formationSecret={secret[:20]}\r\n{secret[20:]}", f"previousSecret={cases.SECRET}", f"revoked={{{revoked},revoked:token:app}}"]
    lines = load(helm.render(None, values)["secret.yaml"])["stringData"]["formation-secret"]
    if lines != f"{secret}\nprevious:{cases.SECRET}\n{revoked}\nrevoked:token:app":
        yield f"the Secret has the lines {lines!r}"
    lines = load(helm.render(None, [cases.GOOD, f"retired={{{cases.RETIRED}}}"])["secret.yaml"])["stringData"]["formation-secret"]
    if lines != f"{cases.SECRET}\n{cases.RETIRED}":
        yield f"the Secret has the lines {lines!r}"


def checksum_hides_the_secret(helm, load):
    def annotation(secret, **more):
        made = helm.render(None, [f"formationSecret={secret}"], **more)["statefulset.yaml"]
        return load(made)["spec"]["template"]["metadata"]["annotations"]["checksum/secret"]

    one = annotation(cases.SECRET)
    if annotation(cases.SECRET) != one:
        yield "the checksum changes although the secret is the same"
    if annotation(cases.SECRET[::-1].strip("=") + "=") == one:
        yield "the checksum does not change with the secret"
    # The hash has a salt and a cost factor: prepared tables are useless, and each guess takes about 0.1 s.
    if annotation(cases.SECRET, release="other") == one:
        yield "two releases have the same checksum, so it has no salt"
    for algorithm in hashlib.algorithms_guaranteed - {"shake_128", "shake_256"}:
        if hashlib.new(algorithm, cases.SECRET.encode()).hexdigest() == one:
            yield f"the checksum is a plain {algorithm} of the secret"


def http_hosts(helm, load):
    for (release, namespace, sets), wanted, unwanted in cases.HTTP_HOSTS:
        made = helm.render(None, [cases.GOOD, *sets], release=release, namespace=namespace)
        hosts = rules.environment([load(made["statefulset.yaml"])])["PEAT_HTTP_HOSTS"]["value"].split(",")
        yield from (f"namespace {namespace}: {host} is refused" for host in wanted if host not in hosts)
        yield from (f"namespace {namespace}: {host} is accepted" for host in unwanted if host in hosts)


def documented_commands_keep_the_backups(objects):
    """Commands of the documentation that change or delete claims must find only the volumes of the pods."""
    backups = [found for found in rules.of_kind(objects, "PersistentVolumeClaim") if rules.name(found).endswith("-backup")]
    text = (ROOT / "docs/reference/kubernetes.md").read_text()
    selectors = re.findall(r"kubectl (?:delete|get) \S*pvc\S* -l ([^\s)]+)", text)
    if not backups or not selectors:
        yield "there is no volume for backups, or no documented selector"
    for selector in selectors:
        wanted = dict(pair.split("=") for pair in selector.split(","))
        if not rules.selects(wanted, rules.labels(rules.pod_of(objects))):
            yield f"{selector} does not select the volumes of the pods"
        for found in backups:
            # A claim outlives its release, and one that an early chart has made can still have this label.
            if rules.selects(wanted, {**rules.labels(found), "app.kubernetes.io/instance": "peat-mesh"}):
                yield f"{selector} selects the backups"


def dashboard(helm, load):
    found = json.loads(next(iter(load(rendered(helm, "high-availability")["dashboard.yaml"])["data"].values())))
    queries = [panel["targets"][0]["expr"] for panel in found["panels"]]
    yield from (f"{query} has no labels" for query in queries if 'namespace="default"' not in query)


def checks_of_objects(helm):
    import kubernetes_validate.utils
    import yaml

    def objects(made):
        parts = (text for path, text in made.items() if path != "NOTES.txt")
        return [found for text in parts for found in yaml.safe_load_all(text) if found]

    versions = kubernetes_validate.utils.all_versions()
    for case in cases.RENDERED:
        found = objects(rendered(helm, case))
        for version in (versions[0], versions[-1]):
            problems = []
            for thing in found:
                if thing["apiVersion"].startswith("monitoring.coreos.com/"):
                    continue  # Kubernetes has no schemas for these extensions.
                try:
                    kubernetes_validate.validate(thing, version, strict=True)
                except kubernetes_validate.ValidationError as error:
                    where = ".".join(map(str, error.path))
                    problems.append(f"{thing['kind']} {rules.name(thing)}: {where}: {error.message}")
            check(f"{case} is valid for Kubernetes {version}", problems)
        for rule in rules.OF_ONE_RELEASE:
            check(f"{case}: {rule.__name__.replace('_', ' ')}", rule(found))
    for first, second in (("east", "west"), ("peat-mesh", "peat-mesh-west"), ("a", "peat-mesh-a")):
        one, other = (objects(rendered(helm, "default", release=release)) for release in (first, second))
        check(f"releases {first} and {second} in one namespace are independent", rules.releases_are_independent(one, other))

    defaults = yaml.safe_load((CHART / "values.yaml").read_text())
    schema = json.loads((CHART / "values.schema.json").read_text())
    check("values.yaml and values.schema.json have the same keys", keys(schema, schema["definitions"], defaults))
    check("defaults are the promised ones", differing(cases.PROMISED, defaults))
    check("the checksum of the pods does not help to guess the secret", checksum_hides_the_secret(helm, yaml.safe_load))
    check("the HTTP API accepts host names of the cluster and no public domain", http_hosts(helm, yaml.safe_load))
    check("documented commands keep the backups", documented_commands_keep_the_backups(objects(rendered(helm, "web"))))
    check("the dashboard is JSON and shows only this release", dashboard(helm, yaml.safe_load))
    documented = (ROOT / "docs/reference/configuration.md").read_text()
    variables = rules.environment(objects(rendered(helm, "federation")))
    missing = [name for name in variables if name not in documented]
    check("docs/reference/configuration.md has every variable that the chart sets", missing)


def run_tests(helm, tests):
    from node_logs import logs_kept_on_failure, report_logs

    for test in tests:
        failed_count = len(failed)
        with logs_kept_on_failure(f"chart-{test.__name__}"):
            check(test.__name__.replace("_", " "), test(helm))
        if len(failed) > failed_count:
            report_logs(f"chart-{test.__name__}")


def short_checks(helm, update, is_library):
    golden(helm, update, with_notes=is_library)
    # Schema messages differ between versions of Helm. Only the version of the library is pinned.
    refusals(helm, update, with_golden=is_library)
    check("lint", helm.lint([cases.GOOD]))
    done = subprocess.run(
        [sys.executable, ROOT / "deploy/helm/generate-readme.py", "--check"], capture_output=True, text=True, check=False
    )
    check("README.md of the chart is up to date", [done.stderr] if done.returncode else [])
    if is_library:
        import additions
        import blobs
        import platforms
        import volumes

        checks_of_objects(helm)
        run_tests(helm, (*platforms.ALL, *additions.ALL, *blobs.ALL, *volumes.ALL))
        # Helm waits most of the time.
        with ThreadPoolExecutor(len(cases.UPGRADES)) as pool:
            found = pool.map(lambda case: list(upgrade(helm, *case)), cases.UPGRADES.values())
            for case, problems in zip(cases.UPGRADES, found):
                check(f"upgrade: {case}", problems)


def long_checks(helm):
    import jobs
    import yaml

    check(f"{SECRETS} random secrets are rendered correctly", secrets_are_rendered_correctly(helm, yaml.safe_load))
    run_tests(helm, jobs.runnable())


def main():
    arguments = sys.argv[1:]
    if "--helm" in arguments:
        helm, is_library = engine.Binary(CHART, arguments[arguments.index("--helm") + 1]), False
    else:
        helm, is_library = engine.Library(CHART), True
    print(helm.name)
    if "--long" not in arguments:
        short_checks(helm, "--update" in arguments, is_library)
    if is_library and "--short" not in arguments:
        long_checks(helm)
    print(f"{passed} passed, {len(failed)} failed")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
