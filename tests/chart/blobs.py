"""The settings for blobs."""

import re

import platforms
import rules

NO_VOLUMES = "persistence.enabled=false"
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
        notes = helm.render(None, [platforms.SECRET, NO_VOLUMES, *values])["NOTES.txt"]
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
        found = variables(helm, NO_VOLUMES, *values)
        if (found := [found.get(f"PEAT_{name}") for name in ("HANDOVER_SECS", "EPHEMERAL", "BLOB_MAX_BYTES", "COMPACTION_MAX_BYTES")]) != wanted:
            yield f"{values}: {found} instead of {wanted}"


ALL = [pods_fetch_all_blobs_that_no_policy_excludes, pods_know_their_grace_period_and_disk]
