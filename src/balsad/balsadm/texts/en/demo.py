"""English: `balsadm demo`."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "help.demo": "Run a disposable three-member cluster to try balsadm on",
    "example.demo": "balsadm demo --etcd /usr/bin/etcd",
    "help.demo break": "Cause a disaster in the demo: lost-member, lost-majority, full-database, deleted-keys or slow-cluster",
    "example.demo break": "balsadm demo break lost-member",
    "flag.etcd": "Run this etcd binary instead of balsad",
    "demo.starting-members": "Starting three members with TLS...",
    "demo.starting-guard": "Starting the guard, which takes the first backup...",
    "demo.ready": "\n"
    "The demo cluster is running. In a second terminal, select it:\n"
    "\n"
    "  . {env}\n"
    "\n"
    "Then try:\n"
    "\n"
    "  balsadm status                       health of the cluster\n"
    "  balsadm doctor                       warns that the backups are local\n"
    "  balsadm k8s ls pods -A               Kubernetes objects in etcd\n"
    "  balsadm backup list                  what can be restored\n"
    "  balsadm demo break lost-member       cause a disaster, then repair it\n"
    "  balsadm demo break lost-majority\n"
    "  balsadm demo break full-database\n"
    "  balsadm demo break deleted-keys\n"
    "  balsadm demo break slow-cluster\n"
    "\n"
    "The guard logs to {log}.\n"
    "Ctrl+C here stops the demo and deletes its files.\n",
    "demo.stopped": "The demo has stopped, and its files are deleted.",
    "demo.lost-member": "m3 has crashed and lost its disk. The other two members still serve requests.",
    "demo.lost-majority": "m2 and m3 have crashed and lost their disks. m1 alone has no quorum, so writes fail.",
    "demo.full-database": "Old revisions have filled the database. Writes fail with `database space exceeded`.",
    "demo.deleted-keys": "All keys under /app/config/ have been deleted.",
    "demo.repair": "Inspect the cluster with `balsadm status`, then repair it:\n  {command}",
    "problem.demo-running": "A demo is already running in {path}. Stop it with Ctrl+C first.",
    "problem.demo-not-running": "No demo is running. Start `{next}` in another terminal and wait until it is ready.",
    "problem.demo-directory": "{path} exists and is not a private directory of this user. Remove it, or set TMPDIR to another directory.",
    "problem.demo-no-etcd": "--etcd {path} is not an executable file. Give the path of an etcd binary.",
    "problem.demo-start": "The demo could not start {process}. Its log ends with:\n{log}",
    "problem.demo-scenario": "Unknown scenario `{name}`. The scenarios are: {known}",
    "problem.demo-scenario-near": "Unknown scenario `{name}`. Did you mean `{near}`?",
    "problem.demo-no-keys": "There are no keys under {prefix} to delete. Roll back the previous deletion first.",
    "problem.demo-unrepaired": "These members of the demo are not running: {members}. Repair the cluster first; `{next}` shows how.",
    "problem.demo-not-full": "The demo's database did not reach its quota. Restart the demo and try again.",
    "demo.slow-cluster": "For the next ten minutes, an application lists large values ten times a second.",
    "demo.diagnose": "Find it with `balsadm top`, then end the load:\n  {command}",
}
