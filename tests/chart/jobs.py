"""Runs the shell scripts of the chart with a real node on loopback. The variable NODE has the program."""

import os
import re
import shutil
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

import cases
import platforms
from node_logs import Log
from ports import reserve_port


class Shell(ExitStack):
    """Runs scripts as in a pod, and ends them with the `with` block."""

    def __init__(self):
        super().__init__()
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
        (self.folder / "peat-mesh-node").symlink_to(Path(os.environ["NODE"]).resolve())
        self.port = str(reserve_port())

    def start(self, script, **variables):
        script = re.sub(r"http://\S+\.svc:8081", f"http://127.0.0.1:{self.port}", script).replace("/backups", str(self.folder))
        variables.update(PATH=f"{self.folder}:{os.environ['PATH']}", PEAT_FORMATION_SECRET=cases.SECRET, PEAT_BROKER_PORT=self.port)
        process = subprocess.Popen(["sh", "-euc", script], env=variables, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.callback(self.enter_context(process).kill)
        return process

    def run(self, script, **variables):
        return output(self.start(script, **variables))

    def start_node(self, **more):
        log = Log("a")
        self.callback(setattr, log, "is_finished", True)
        alone = {"HOSTNAME": "a", "PEAT_DISCOVERY": "static", "PEAT_STATIC_PEERS": "a@127.0.0.1:1", "PEAT_IROH_BIND_PORT": "0"}
        self.start(f"exec peat-mesh-node >>'{log.path}' 2>&1", PEAT_DATA_DIR=self.folder / "data", **alone | more)


def output(process):
    out, errors = process.communicate(timeout=120)
    assert process.returncode == 0, f"{process.args}\n{out}{errors}"
    return out


def scripts_of_jobs(helm, *values):
    containers = (pod["containers"][0] for pod in platforms.pods(platforms.objects(helm, "backup.enabled=true", *values)))
    return {container["name"]: container["args"][0] for container in containers if "command" in container}


def jobs_wait_for_the_network_and_a_backup_is_restored(helm):
    scripts = scripts_of_jobs(helm)
    with Shell() as shell:
        early = [shell.start(scripts[name]) for name in ("backup", "test")]
        for job in early:
            line = next((line for line in job.stderr if "created a token" not in line), "")
            if "curl: (7)" not in line:
                yield f"the first attempt was not refused: {line}"
        shell.start_node()
        for job in early:
            output(job)
        shell.run("""rm /backups/*.tar*; peat-mesh-node put orders/a '{"state": "saved"}'""")
        shell.run(scripts["backup"])
        shell.run("peat-mesh-node rm orders/a")
        (file,) = re.findall(r"\S+\.tar", shell.run(scripts["backup"], RESTORE="list"))
        shell.run(scripts["backup"], RESTORE=f"{file} --collection orders --overwrite")
        if "saved" not in shell.run("peat-mesh-node get orders/a"):
            yield "the document is not restored"


def empty_and_much_smaller_backups_replace_no_good_one(helm):
    script = scripts_of_jobs(helm, "backup.keep=2")["backup"]
    with Shell() as shell:
        seconds = iter(range(10, 60))

        def back_up(day, **variables):
            """Returns the exit status, and the days of the good and of the suspect files."""
            job = shell.start(f"date() {{ echo 2030-01-{day}T03-00-{next(seconds)}; }}\n{script}", **variables)
            job.communicate(timeout=120)
            days = [sorted(int(file.name[8:10]) for file in shell.folder.glob(ending)) for ending in ("*.tar", "*.suspect")]
            return job.returncode, *days

        def expect(what, found, wanted):
            if found != wanted:
                yield f"{what}: {found} instead of {wanted}"

        shell.start_node()
        yield from expect("a new release", back_up(10), (0, [], [10]))
        shell.run("peat-mesh-node collection set positions --history latest")
        yield from expect("settings without documents", back_up(10), (0, [], [10]))
        blob = shell.run("head -c 900000 /dev/urandom | peat-mesh-node blob put -")[:64]
        shell.run(f"""peat-mesh-node put large/a '{{"file": {{"$blob": "{blob}"}}}}'""")
        back_up(11), back_up(12)
        yield from expect("three good ones", back_up(13), (0, [12, 13], [10]))
        shell.run(f"peat-mesh-node rm large/a; peat-mesh-node blob rm {blob}")
        yield from expect("an empty node", back_up(14), (1, [12, 13], [10, 14]))
        shell.run("peat-mesh-node put small/a '{}'")
        back_up(15)
        yield from expect("a small backup, and its retry", back_up(15), (1, [12, 13], [14, 15]))
        yield from expect("accepted", back_up(15, RESTORE="accept"), (0, [12, 13, 15], [14]))
        yield from expect("the next one", back_up(16), (0, [15, 16], [14]))


def backup_that_lacks_a_blob_outlasts_the_loss_of_all_data(helm):
    script = scripts_of_jobs(helm)["backup"]
    with Shell() as shell:
        shell.start_node()
        shell.run(script)
        blob = shell.run("head -c 900000 /dev/urandom | peat-mesh-node blob put -")[:64]
        lost = f"""peat-mesh-node put orders/lost '{{"file": {{"$blob": "{"a" * 64}"}}}}'"""
        for what, commands in {
            "a lost blob": lost,
            "an empty node": f"peat-mesh-node rm orders/lost; peat-mesh-node blob rm {blob}",
            "a much smaller backup that lacks a blob": lost,
        }.items():
            shell.run(commands)
            shell.start(script).communicate(timeout=120)
            file = shell.folder / "newest.tar.incomplete"
            if not file.exists() or file.stat().st_size < 900000:
                yield f"the backup is gone after {what}"


def backup_of_a_node_that_has_not_caught_up_is_suspect(helm):
    script = scripts_of_jobs(helm)["backup"]
    with Shell() as shell:
        older = shell.folder / "newest.tar.incomplete"
        older.write_text("a backup that lacks a blob")
        shell.start_node(PEAT_STATIC_PEERS=f"b@127.0.0.1:{reserve_port()}")
        shell.run(script, RESTORE="list")
        shell.run("peat-mesh-node put orders/a '{}'")
        job = shell.start(script)
        _, errors = job.communicate(timeout=120)
        if job.returncode != 1 or "suspect, because the node is missing data" not in errors:
            yield f"the job has ended with {job.returncode}: {errors}"
        files = sorted(file.name for pattern in ("*.tar*", "unchecked*") for file in shell.folder.glob(pattern))
        if not re.fullmatch(r"[\dT-]+\.tar\.suspect newest\.tar\.incomplete", " ".join(files)):
            yield f"the volume has {files}"
        if older.read_bytes() != b"a backup that lacks a blob":
            yield "the earlier incomplete backup is replaced"


def jobs_trust_a_secret_with_or_without_an_authority(helm):
    scripts = scripts_of_jobs(helm, "tlsSecret=cert", "apply.prune=true")
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    own = f"{new} -subj /CN=mesh -keyout tls.key -out tls.crt -addext subjectAltName=DNS:localhost"
    signed = f"{new} -subj /CN=company -keyout key -out root; {own} -CA root -CAkey key -addext basicConstraints=CA:FALSE"
    for commands in (own, signed, f"{signed}; cat root >>tls.crt; touch ca.crt", f"{signed}; cp root ca.crt"):
        with Shell() as shell:
            shell.run(f"cd {shell.folder}; {commands}; echo 'collections: {{}}' >mesh.json")
            shell.start_node(PEAT_TLS_CERT=shell.folder / "tls.crt", PEAT_TLS_KEY=shell.folder / "tls.key")
            for name in ("apply", "backup"):
                script = re.sub(r"https://\S+\.svc:8081", f"https://localhost:{shell.port}", scripts[name])
                shell.run(re.sub("/etc/peat-mesh-(tls|apply)", str(shell.folder), script))
            if not list(shell.folder.glob("*.tar*")):
                yield f"there is no backup after {commands}"


def notes_create_a_token_without_a_user_name(helm):
    command = re.search(r"-- (peat-mesh-node token .*)\)", helm.render(None, [platforms.SECRET])["NOTES.txt"])[1]
    with Shell() as shell:
        if not shell.run(command, USER="").strip():
            yield "there is no token"


def runnable():
    if "NODE" in os.environ and shutil.which("curl") and shutil.which("openssl"):
        return (
            jobs_wait_for_the_network_and_a_backup_is_restored,
            empty_and_much_smaller_backups_replace_no_good_one,
            backup_that_lacks_a_blob_outlasts_the_loss_of_all_data,
            backup_of_a_node_that_has_not_caught_up_is_suspect,
            jobs_trust_a_secret_with_or_without_an_authority,
            notes_create_a_token_without_a_user_name,
        )
    print("skipped: the jobs of the chart, because NODE is not set or curl or openssl is missing")
    return ()
