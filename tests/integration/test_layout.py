"""Rules of the source tree that `make lint` does not check: imports, file length and forbidden content."""

from __future__ import annotations

import ast
import functools
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

ROOT: Final = Path(__file__).resolve().parents[2]
SOURCE: Final = ROOT / "src" / "balsad"
LINES_MAX: Final = 600

# Packages whose results depend only on their arguments.
STATE_MACHINES: Final = (
    "server/raft",
    "server/mvcc",
    "server/lease",
    "server/membership",
    "server/v2store",
    "server/core/apply",
    "server/core/kv",
    "base/interval_tree.py",
    "base/merge_sort.py",
)
OUTSIDE_WORLD: Final = frozenset(
    ("asyncio", "concurrent", "multiprocessing", "random", "secrets", "select", "selectors", "socket", "ssl")
    + ("subprocess", "threading", "time", "uvloop")
)

# Which distribution brings which module, where the two names differ.
MODULE_OF: Final = {
    "protobuf": "google",
    "dnspython": "dns",
    "pyyaml": "yaml",
    "pyjwt": "jwt",
    "opentelemetry-sdk": "opentelemetry",
    "opentelemetry-exporter-otlp-proto-grpc": "opentelemetry",
}

# Installed with mypy, and imported only during type checking.
TYPES_ALONE: Final = {"mypy_extensions"}


def _written_files() -> Iterator[Path]:
    """Our Python, without what protoc writes."""
    for path in sorted(SOURCE.rglob("*.py")):
        if not path.name.endswith("_pb2.py"):
            yield path


def _tracked_files() -> list[Path]:
    listing = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, check=False)
    if listing.returncode:
        pytest.skip("not a git checkout")
    names = listing.stdout.decode().split("\0")
    return [path for name in names if name and (path := ROOT / name).is_file()]


def _statements(node: ast.AST) -> Iterator[ast.AST]:
    """As `ast.walk`, but without expressions, which are most of a file."""
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, ast.expr):
            yield child
            yield from _statements(child)


@functools.cache
def _imports(path: Path) -> list[tuple[int, str]]:
    return list(_read_imports(path))


def _read_imports(path: Path) -> Iterator[tuple[int, str]]:
    """Line and full module name of each import of a file, including those inside functions."""
    package = ("balsad", *path.relative_to(SOURCE).parts[:-1])
    for node in _statements(ast.parse(path.read_bytes())):
        if isinstance(node, ast.Import):
            for name in node.names:
                yield node.lineno, name.name
        elif isinstance(node, ast.ImportFrom):
            above = ".".join(package[: len(package) - node.level + 1]) if node.level else ""
            module = ".".join(part for part in (above, node.module) if part)
            if module in ("balsad", "balsad.base"):
                for name in node.names:
                    yield node.lineno, f"{module}.{name.name}"
            else:
                yield node.lineno, module


def _names(violations: list[str]) -> str:
    return "\n".join(violations)


def test_layout_raft_imports_nothing_but_wire() -> None:
    violations = [
        f"{path.relative_to(ROOT)}:{line}: {module}"
        for path in (SOURCE / "server" / "raft").rglob("*.py")
        for line, module in _imports(path)
        if module.split(".")[0] not in sys.stdlib_module_names
        and not (module + ".").startswith(("balsad.server.raft.", "balsad.base.wire."))
    ]
    assert not violations, _names(violations)


def test_layout_only_public_packages_export_names_of_other_modules() -> None:
    """mypy rejects the import of a name from a module that neither defines nor exports it."""
    exporting = {
        str(path.relative_to(SOURCE))
        for path in _written_files()
        if re.search(r"^__all__\b|^from \S+ import (\w+) as \1$", path.read_text(), re.MULTILINE)
    }
    public = ("client/", "etcd3/", "testing/", "embed.py")
    assert {path for path in exporting if not path.startswith(public)} == {"base/mypyc_compat.py"}


def test_layout_state_machines_have_no_clock_randomness_socket_or_task() -> None:
    files = [
        path for package in STATE_MACHINES for path in sorted(SOURCE.glob(package)) for path in _python_files(path)
    ]
    assert all((SOURCE / package).exists() for package in STATE_MACHINES), "packages have moved"
    violations = [
        f"{path.relative_to(ROOT)}:{line}: {module}"
        for path in files
        for line, module in _imports(path)
        if module.split(".")[0] in OUTSIDE_WORLD
    ]
    assert not violations, _names(violations)


def _python_files(path: Path) -> list[Path]:
    return [path] if path.is_file() else sorted(path.rglob("*.py"))


def test_layout_files_are_short_enough_to_read() -> None:
    files = [*_written_files(), *_python_files(ROOT / "sim")]
    lengths = {str(path.relative_to(ROOT)): path.read_bytes().count(b"\n") for path in files}
    too_long = [f"{name}: {count} lines" for name, count in lengths.items() if count > LINES_MAX]
    assert not too_long, _names(too_long)


def test_layout_no_file_contains_a_developer_machine_path() -> None:
    private = re.compile(rb"(?<![\w.:/])/(?:home|root|work|Users)/\w[^\s\"'`]*")
    violations = [
        f"{path.relative_to(ROOT)}:{number}: {match.group().decode(errors='replace')}"
        for path in _tracked_files()
        for number, line in enumerate(path.read_bytes().split(b"\n"), 1)
        for match in private.finditer(line)
    ]
    assert not violations, _names(violations)


def test_layout_dependencies_are_what_is_imported() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    always = _modules(project["dependencies"])
    extras = project["optional-dependencies"]
    sometimes = set().union(*(_modules(needs) for extra, needs in extras.items() if extra != "dev"))
    imported = {
        module.split(".")[0]
        for path in _written_files()
        for _, module in _imports(path)
        if module.split(".")[0] not in sys.stdlib_module_names and not module.startswith("balsad")
    }
    assert always <= imported, f"never imported: {sorted(always - imported)}"
    declared = always | sometimes | TYPES_ALONE
    assert imported <= declared, f"not declared: {sorted(imported - declared)}"
    assert sometimes <= _modules(_with_own_extras(extras["dev"], extras)), "the tests need what the extras need"


def _with_own_extras(requirements: list[str], extras: dict[str, list[str]]) -> list[str]:
    """`balsad[backup,sftp]` beside what these extras need."""
    named = [
        name
        for requirement in requirements
        if requirement.startswith("balsad[")
        for name in requirement[7:-1].split(",")
    ]
    return requirements + [need for name in named for need in _with_own_extras(extras[name], extras)]


def _modules(requirements: list[str]) -> set[str]:
    names = (re.split(r"[^\w.-]", requirement, maxsplit=1)[0].lower() for requirement in requirements)
    return {MODULE_OF.get(name, name.replace("-", "_")) for name in names}


def test_layout_architecture_names_every_package() -> None:
    text = (ROOT / "docs" / "ARCHITECTURE.md").read_text()
    patterns = ("*/__init__.py", "server/*/__init__.py", "balsadm/*/__init__.py")
    packages = {path.parent.name for pattern in patterns for path in SOURCE.glob(pattern)}
    assert sorted(package for package in packages if f"`{package}`" not in text) == []


@pytest.mark.parametrize(
    ("heading", "container"),
    [("The server", "balsad.server"), ("balsadm", "balsad.balsadm"), ("Backups", "balsad.balsadm.backup")],
)
def test_layout_architecture_lists_the_layers_in_the_enforced_order(heading: str, container: str) -> None:
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    (layers,) = (contract["layers"] for contract in contracts if contract.get("containers") == [container])
    depths = {package: depth for depth, layer in enumerate(layers) for package in re.findall(r"\w+", layer)}
    section = (ROOT / "docs" / "ARCHITECTURE.md").read_text().partition(f"## {heading}\n")[2]
    table = section.partition("|---|---|\n")[2].partition("\n\n")[0]
    cells = [row.split("|")[1] for row in table.splitlines()]

    documented = [depths[package] for cell in cells for package in sorted(re.findall(r"\w+", cell), key=depths.get)]

    assert len(documented) > 10
    assert documented == sorted(documented)


@pytest.mark.parametrize("page", ["ARCHITECTURE.md", "internals/changes.md"])
def test_layout_paths_in_the_architecture_exist(page: str) -> None:
    text = re.sub(r"\]\(.*?\)", "", (ROOT / "docs" / page).read_text())
    names = re.findall(r"(?<![\w/.*-])[a-z0-9_]+(?:/[a-z0-9_]+)*/?(?:\.py)?(?![\w/*.-])", text)
    bases = (SOURCE, SOURCE / "server", SOURCE / "balsadm", ROOT)
    paths = [name for name in names if "/" in name or name.endswith(".py")]
    assert paths
    assert [
        name for name in paths if not any((base / name).exists() or (base / f"{name}.py").exists() for base in bases)
    ] == []


def test_layout_links_to_headings_resolve() -> None:
    """GitHub derives a heading's anchor: lowercase, no punctuation, dashes for spaces."""
    documents = {path.resolve(): path.read_text() for path in _tracked_files() if path.suffix == ".md"}

    def anchors(text: str) -> set[str]:
        headings = re.findall(r"^#+ (.+)$", re.sub(r"```.*?```", "", text, flags=re.DOTALL), re.MULTILINE)
        return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}

    broken = [
        f"{path.relative_to(ROOT)}: {target}#{anchor}"
        for path, text in documents.items()
        for target, anchor in re.findall(r"\]\(([^)\s#:]*)#([^)\s]+)\)", text)
        if (other := documents.get((path.parent / target).resolve() if target else path)) is not None
        and anchor not in anchors(other)
    ]
    assert not broken, _names(broken)


def test_layout_links_in_the_documents_resolve() -> None:
    documents = [path for path in _tracked_files() if path.suffix == ".md"]
    broken = [
        f"{path.relative_to(ROOT)}: {target}"
        for path in documents
        for target in re.findall(r"\]\(([^)\s#]+)[^)]*\)", path.read_text())
        if "://" not in target and not (path.parent / target).exists()
    ]
    assert documents
    assert not broken, _names(broken)
