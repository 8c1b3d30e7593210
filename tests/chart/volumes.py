"""Checks which pods get volumes, and what users learn about their claims. Each function yields what is wrong."""

from contextlib import contextmanager

import cases
import cluster
import platforms
import rules

CLAIMS = "api/v1/namespaces/default/persistentvolumeclaims"
STATEFUL_SET = "apis/apps/v1/namespaces/default/statefulsets/peat-mesh"
NONE = "persistence.enabled=false"
LARGE = "persistence.size=10Gi,persistence.storageClassName=fast,persistence.accessModes={ReadWriteOncePod},persistence.annotations.a=b"


class Release:
    """The release peat-mesh in a cluster. Each step returns its notes, or the message of a refusal."""

    def __init__(self, helm, server):
        self.helm, self.server, self.to = helm, server, helm.connect(server.kubeconfig())

    def run(self, action, sets):
        try:
            return action(self.helm.chart, "peat-mesh", self.helm.values([platforms.SECRET, *sets]))["notes"]
        except self.helm.helm.HelmError as error:
            return f"refused: {error.detail}"

    def install(self, *sets):
        return self.run(self.to.install, sets)

    def upgrade(self, *sets):
        return self.run(self.to.upgrade, sets)

    def storage(self):
        return storage(self.server.objects[STATEFUL_SET])


@contextmanager
def release(helm, *claims):
    with cluster.Cluster(cases.IN_CLUSTER) as server:
        server.objects.update({f"{CLAIMS}/{rules.name(found)}": found for found in claims})
        yield Release(helm, server)


def claim(name, metadata=None, **spec):
    metadata = {"name": name, "namespace": "default", "labels": {"app": "peat-mesh"}, **(metadata or {})}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}


def storage(stateful):
    """Returns the claim templates, whether the data is in an emptyDir, and whether the node is told so."""
    is_in_pod = any(volume["name"] == "data" for volume in rules.pod_of([stateful])["spec"]["volumes"])
    return stateful["spec"].get("volumeClaimTemplates", []), is_in_pod, "PEAT_EPHEMERAL" in rules.environment([stateful])


def new_installation_has_volumes_unless_they_are_turned_off(helm):
    for sets, expected in (([], (1, False, False)), (["persistence.enabled=true"], (1, False, False)), ([NONE], (0, True, True))):
        (rendered,) = rules.of_kind(platforms.objects(helm, *sets), "StatefulSet")
        with release(helm) as it:
            notes = it.install(*sets)
            if notes.startswith("refused") or it.storage() != storage(rendered):
                yield f"{sets}: the installation differs from the rendered chart: {notes}"
        claims, *rest = storage(rendered)
        if (len(claims), *rest) != expected or "persistentVolumeClaimRetentionPolicy" in rendered["spec"]:
            yield f"{sets}: {storage(rendered)}"


def upgrade_without_the_values_keeps_the_installed_storage(helm):
    for sets in ([], [NONE], [LARGE]):
        with release(helm) as it:
            it.install(*sets)
            before = it.storage()
            notes = it.upgrade("replicaCount=5", "image.tag=new")
            if notes.startswith("refused") or it.storage() != before or ("have no volumes" in notes) != (sets == [NONE]):
                yield f"{sets}: {before} became {it.storage()}: {notes}"


def upgrade_that_changes_the_storage_is_refused_with_the_remedy(helm):
    for installed, wanted, expected in (
        ([NONE], "persistence.enabled=true", '"Add volumes"'),
        ([], NONE, "the installed pods have volumes"),
        ([], "persistence.size=2Gi", '"Enlarge the volumes"'),
        ([], "persistence.storageClassName=fast", "install again with this value"),
        ([LARGE], f"{LARGE},persistence.size=10240Mi", None),
        ([NONE], "replicaCount=1,image.tag=new", "replaces all pods at the same moment"),
    ):
        with release(helm) as it:
            it.install(*installed)
            result = it.upgrade(wanted)
            if result.startswith("refused") != bool(expected) or (expected or "") not in result:
                yield f"from {installed} to {wanted}: {result}"


def notes_name_only_the_old_claims_that_are_used_again(helm):
    used = [claim(f"data-peat-mesh-{number}", volumeName="a") for number in (0, 4)]
    others = [claim(name, volumeName="a") for name in ("peat-mesh-backup", "data-peat-mesh-west-0")]
    others.append(claim("data-peat-mesh-1", {"deletionTimestamp": "2026-03-01T00:00:00Z"}, volumeName="a"))
    for claims, sets, expected in ((used + others, [], True), (others, [], False), (used, [NONE], False)):
        with release(helm, *claims) as it:
            notes = it.install(*sets)
            is_named = "kubectl delete pvc -n default data-peat-mesh-0 data-peat-mesh-4\n" in notes
            if notes.startswith("refused") or [is_named, "OLD CLAIMS" in notes] != [expected] * 2:
                yield f"{[rules.name(found) for found in claims]} {sets}: {notes}"
            if "OLD CLAIMS" in it.upgrade(*sets):
                yield "an upgrade calls its own claims old"


def notes_and_pods_name_the_value_for_a_cluster_without_a_default_class(helm):
    for sets, expected in (([], True), (["persistence.storageClassName=fast"], False), ([NONE], False)):
        made = helm.render(None, [platforms.SECRET, *sets])
        for file in ("NOTES.txt", "statefulset.yaml"):
            if ("persistence.storageClassName" in made[file]) != expected:
                yield f"{sets}: {made[file]}"


def install_is_refused_if_an_empty_claim_of_another_class_would_block_a_pod(helm):
    name = "data-peat-mesh-0"
    for old, expected in (
        (claim(name), True),
        (claim(name, storageClassName="fsat"), True),
        (claim(name, storageClassName="fast"), False),
        (claim(name, volumeName="a"), False),
        (claim(name, {"labels": {}}, storageClassName="own"), False),
    ):
        with release(helm, old) as it:
            result = it.install("persistence.storageClassName=fast")
            if result.startswith("refused") != expected or (expected and f"kubectl delete pvc -n default {name}" not in result):
                yield f"{old}: {result}"


ALL = (
    new_installation_has_volumes_unless_they_are_turned_off,
    upgrade_without_the_values_keeps_the_installed_storage,
    upgrade_that_changes_the_storage_is_refused_with_the_remedy,
    notes_name_only_the_old_claims_that_are_used_again,
    notes_and_pods_name_the_value_for_a_cluster_without_a_default_class,
    install_is_refused_if_an_empty_claim_of_another_class_would_block_a_pod,
)
