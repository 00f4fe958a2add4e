"""Only hosts/ runs scripts on a host, and only its supervisors know the kinds of host."""

import ast
import graphlib
import re
from pathlib import Path

import pytest

import balsad.balsadm
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import EtcdServer

ROOT = Path(balsad.balsadm.__file__).parent
HOSTS = "balsad.balsadm.hosts"
ABOVE = ("operations", "survey", "doctor", "guard", "performance", "invocation", "ui", "cli")
SHELL_MODULES = tuple(f"{HOSTS}.transport.{name}" for name in ("script", "probe", "connection", "pods"))
KIND_FIELDS = {"manifest", "pod", "container", "container_id", "unit", "has_openrc", "has_systemd"}
HOST_VALUE = re.compile(r"(?i)(host|model|server|process|running|next_start|survey)$")
SHELL_TEXT = re.compile(r"; then |; do |2> ?/dev/null|2>&1|\|\| (true|:|echo)|^set -e")


def nodes(*packages):
    paths = [path for package in packages for path in sorted((ROOT / package).rglob("*.py"))]
    for path in paths:
        relative = path.relative_to(ROOT)
        for node in ast.walk(ast.parse(path.read_text())):
            yield relative, node


def imported(node):
    if isinstance(node, ast.ImportFrom):
        return [f"{node.module}.{alias.name}" for alias in node.names]
    return [alias.name for alias in node.names] if isinstance(node, ast.Import) else []


def runs_script(node):
    if isinstance(node, ast.Attribute) and node.attr in ("run", "fetch"):
        return bool(re.search(r"(?i)machine(_of)?(\(.*\))?$", ast.unparse(node.value)))
    return any(name.startswith(SHELL_MODULES) for name in imported(node))


def asks_for_kind(node):
    if isinstance(node, ast.Attribute) and HOST_VALUE.search(ast.unparse(node.value)):
        return node.attr in KIND_FIELDS or (node.attr == "start" and "host" in ast.unparse(node.value))
    specific = rf"{HOSTS}\.supervisors\.(?!interface\.)|.*\.(POD_PREFIX|SUPERVISORS)$|.*\.kubectl\."
    return any(re.match(specific, name) for name in imported(node))


def places(found):
    return [f"{path}:{node.lineno}" for path, node in found]


@pytest.mark.parametrize(
    ("check", "source"),
    [
        (runs_script, "machine_of(plan.host).run('true')"),
        (runs_script, f"from {HOSTS}.transport.probe import Probe"),
        (asks_for_kind, "plan.host.manifest"),
        (asks_for_kind, "host.start"),
        (asks_for_kind, f"from {HOSTS}.supervisors.systemd import supervisor"),
    ],
)
def test_the_checks_recognize_a_violation(check, source):
    assert any(map(check, ast.walk(ast.parse(source))))


def test_the_checked_fields_exist():
    assert all(hasattr(MemberHost, name) or hasattr(EtcdServer, name) for name in KIND_FIELDS - {"has_systemd"})


@pytest.mark.long
def test_no_script_runs_above_hosts():
    # `--kubernetes` reads the settings of the pods that it names.
    others = (item for item in nodes(*ABOVE) if item[0] != Path("invocation/pods.py"))
    assert places(item for item in others if runs_script(item[1])) == []


def test_operations_ask_for_abilities_and_not_for_kinds():
    assert places(item for item in nodes("operations", "guard", "performance") if asks_for_kind(item[1])) == []


def test_scripts_are_not_kept_in_python_strings():
    texts = [item for item in nodes("hosts", "operations") if isinstance(item[1], ast.Constant)]

    assert places(item for item in texts if SHELL_TEXT.search(str(item[1].value))) == []


@pytest.mark.long
def test_hosts_has_no_import_cycle_and_its_model_imports_only_itself():
    graph = {f"balsad.balsadm.{'.'.join(path.with_suffix('').parts)}": set() for path, _ in nodes("hosts")}
    for path, node in nodes("hosts"):
        names = {name for full in imported(node) for name in (full, full.rpartition(".")[0])}
        graph[f"balsad.balsadm.{'.'.join(path.with_suffix('').parts)}"] |= names & graph.keys()

    assert len(list(graphlib.TopologicalSorter(graph).static_order())) > 40
    used = {name for module, names in graph.items() if ".model." in module for name in names}
    assert {name for name in used if ".model." not in name} == set()
