"""Released names keep working, with their arguments by name and by position."""

from __future__ import annotations

import importlib
import inspect
import pkgutil
from pathlib import Path

import pytest

import balsad
from balsad._moved import current_path
from tests.compatibility.promises.names import line, lines

RELEASED = Path(__file__).with_name("names.txt")
PUBLIC_PACKAGES = ("balsad.client", "balsad.etcd3", "balsad.testing", "balsad.server.embed", "balsad.errors")


def parsed(line: str) -> tuple[tuple[str, str], dict[str, bool]]:
    """A name, and its arguments with whether each may be left out."""
    module, name, *arguments = line.split(" ")
    return (module, name), {one.rstrip("?"): one.endswith("?") for one in arguments}


def test_released_names_import_from_their_old_paths() -> None:
    lost = []
    for name, arguments in map(parsed, RELEASED.read_text().splitlines()):
        try:
            _, found = parsed(line(*name, pkgutil.resolve_name(":".join(name))))
        except (ImportError, AttributeError):
            lost.append(f"{' '.join(name)} is gone")
            continue
        lost += [f"{' '.join(name)} has no argument {one}" for one in arguments if one not in found]
        lost += [
            f"{' '.join(name)} needs the argument {one}"
            for one, may_be_left_out in found.items()
            if not may_be_left_out and arguments.get(one, True)
        ]

    assert not lost, "\n".join(lost)


def test_internal_packages_export_no_new_name() -> None:
    """An exported name must work for ever. Import a new internal name from its module instead."""
    released = {(current_path(module), name) for (module, name), _ in map(parsed, RELEASED.read_text().splitlines())}
    exported = {name for name, _ in map(parsed, lines()) if not name[0].startswith(PUBLIC_PACKAGES)}

    assert exported
    assert exported - released == set()


def test_released_positional_arguments_keep_their_positions() -> None:
    # Of several lines for one name, the last one is from the newest release.
    released = dict(map(parsed, RELEASED.read_text().splitlines()))
    shifted = []
    for name, arguments in released.items():
        if arguments:
            parameters = inspect.signature(pkgutil.resolve_name(":".join(name))).parameters.values()
            positional = [parameter.name for parameter in parameters if parameter.kind < parameter.VAR_POSITIONAL]
            old = [argument for argument in arguments if argument in positional]
            if positional[: len(old)] != old:
                shifted.append(" ".join(name))

    assert shifted == []


@pytest.mark.parametrize(
    "older, name",
    [
        ("client.everyday", "put_if_absent"),
        ("durations", "parse_duration"),
        ("go_json", "byte_order"),
        ("go_quote", "quote_go"),
        ("go_signals", "IGNORED"),
        ("go_strings", "SPACES"),
        ("peer.client_tls", "client_tls"),
        ("peer.errands", "Errands"),
        ("peer.self_signed", "self_signed"),
        ("peer.tls", "NAME_REFUSED"),
        ("transport.handshake_errors", "handshake_error"),
        ("transport.revocation", "RevocationList"),
    ],
)
def test_moved_modules_are_found_at_their_older_places_too(older: str, name: str) -> None:
    assert hasattr(importlib.import_module(f"balsad.{older}"), name)


def test_a_module_does_not_take_the_name_of_a_function() -> None:
    """`balsad.peer.self_signed` is both: importing the module sets that name in the package."""
    taken = []
    for package in pkgutil.walk_packages(balsad.__path__, "balsad."):
        if package.ispkg:
            module = importlib.import_module(package.name)
            both = {one.name for one in pkgutil.iter_modules(module.__path__)} & set(getattr(module, "__all__", ()))
            for name in sorted(both):
                before = getattr(module, name)
                importlib.import_module(f"{package.name}.{name}")
                taken += [f"{package.name}.{name}"] if getattr(module, name) is not before else []
    assert not taken
