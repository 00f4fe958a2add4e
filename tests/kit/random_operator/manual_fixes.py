"""The fixes that guides teach, done badly: on some hosts only, or with a step left out.

Each function receives the `BotchedRepair`, and returns False if the cluster is unsuitable.
"""

import re
import shutil
import subprocess
import tempfile
from contextlib import suppress

from tests.kit.random_operator.oracle import RequestFailed


def _some(scene):
    return scene.random.sample(scene.hosts, scene.random.choice([*range(1, len(scene.hosts) + 1), len(scene.hosts)]))


def _broken_first(scene):
    return scene.random.choice([host for host in scene.hosts if not host.process()] or scene.hosts)


def member_dir(host):
    return host.path(f"{host.data_dir}/member")


def _set(host, name, value):
    """In an environment file or a config file. None removes the setting."""
    path = host.path(host.settings_path)
    text = path.read_text()
    key = f"ETCD_{name.upper().replace('-', '_')}=" if "ETCD_NAME" in text else f"{name}: "
    path.write_text(re.sub(rf"(?m)^{key}.*\n?", "", text) + ("" if value is None else f"\n{key}{value}\n"))


def _clear(scene, host):
    """A careful operator moves the data aside."""
    host.kill()
    if not member_dir(host).exists():
        return
    kept = scene.random.choice([None, f"{host.data_dir}.bak/member", f"{host.data_dir}/member.old"])
    print(f"   {host.name}: data {f'moved to {kept}' if kept else 'deleted'}")
    if kept and not host.path(kept).exists():
        host.path(kept).parent.mkdir(exist_ok=True)
        member_dir(host).rename(host.path(kept))
        scene.kept_paths[f"{host.name}:{kept}"] = host.path(kept)
    else:
        shutil.rmtree(member_dir(host))


def _copy(source, host, target):
    subprocess.run(["cp", "-a", source, target], check=True)
    subprocess.run(["chown", "-R", f"--reference={host.path(host.data_dir)}", target], check=True)


def _request(scene, method, **body):
    """None if no member accepts it."""
    for address in scene.serving():
        with suppress(RequestFailed):
            return scene.oracle.call(address, f"cluster/member/{method}", **body)
    return None


def force_new_cluster(scene):
    """On a member that need not have the newest data. The others may keep running, and the flag may stay."""
    hosts = [host for host in _some(scene) if host.has_data()][: scene.random.choice([1, 1, 1, 2])]
    for host in scene.random.choice([scene.hosts, scene.hosts, hosts]):
        host.kill()
    for host in hosts:
        _set(host, "force-new-cluster", "true")
        host.start()
    scene.serving()
    for host in hosts if scene.random.random() < 0.7 else ():
        _set(host, "force-new-cluster", None)
        host.stop()
        host.start()
    return bool(hosts)


def restore_snapshot(scene):
    """Without --initial-cluster, each host becomes a cluster of its own."""
    hosts, names_cluster = _some(scene), scene.random.random() < 0.6
    peers = ",".join(f"{host.name}={host.peer_url}" for host in scene.hosts)
    print(f"   {'with' if names_cluster else 'without'} --initial-cluster")
    for host in hosts:
        _clear(scene, host)
        flags = {"name": host.name, "initial_cluster": peers, "initial_advertise_peer_urls": host.peer_url}
        with tempfile.TemporaryDirectory(dir=scene.snapshot.parent) as directory:
            host.restore_snapshot(str(scene.snapshot), f"{directory}/data", **(flags if names_cluster else {}))
            _copy(f"{directory}/data/member", host, member_dir(host))
    for host in hosts:
        host.start()
    return True


def remove_and_add_member(scene):
    host, skipped = _broken_first(scene), scene.random.choice(["add", "clear", "state"])
    members = scene.oracle.members(scene.serving())
    member = next((member for member in members if member["peerURLs"] == [host.peer_url]), None)
    if member is None or len(members) < 2 or _request(scene, "remove", ID=member["ID"]) is None:
        return False
    print(f"   {host.name}, without the step: {skipped}")
    host.kill()
    if skipped != "add":
        _request(scene, "add", peerURLs=[host.peer_url])
    if skipped != "clear":
        _clear(scene, host)
    if skipped != "state":
        _set(host, "initial-cluster-state", "existing")
    host.start()
    return True


def add_mistyped_member(scene):
    added = _request(scene, "add", peerURLs=[_broken_first(scene).peer_url.replace(":2380", ":2830")])
    if added:
        scene.operator.facts.gone.add(f"{int(added['member']['ID']):x}")
    return bool(added)


def delete_data(scene):
    hosts, state = _some(scene), scene.random.choice(["new", "new", "existing"])
    for host in hosts:
        _clear(scene, host)
        _set(host, "initial-cluster-state", state)
    for host in hosts:
        host.start()
    return True


def delete_wal(scene):
    hosts = [host for host in _some(scene) if host.has_data()]
    for host in hosts:
        host.kill()
        shutil.rmtree(member_dir(host) / "wal", ignore_errors=True)
    for host in hosts:
        host.start()
    return bool(hosts)


def copy_from_other_member(scene):
    """Its whole data directory, or only its WAL."""
    host = _broken_first(scene)
    sources = [other for other in scene.hosts if other is not host and (member_dir(other) / "wal").exists()]
    if not sources:
        return False
    source = scene.random.choice(sources)
    source.stop()
    if host.has_data() and scene.random.random() < 0.4:
        host.kill()
        shutil.rmtree(member_dir(host) / "wal", ignore_errors=True)
        _copy(member_dir(source) / "wal", host, member_dir(host) / "wal")
    else:
        _clear(scene, host)
        _copy(member_dir(source), host, member_dir(host))
    source.start()
    host.start()
    return True


FIXES = {
    force_new_cluster: 4,
    restore_snapshot: 4,
    remove_and_add_member: 3,
    add_mistyped_member: 1.5,
    delete_data: 2,
    delete_wal: 1,
    copy_from_other_member: 1.5,
}
"""With their relative frequencies."""
