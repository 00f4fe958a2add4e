"""`balsadm k8s ls|get`: Kubernetes' objects, read from etcd, a backup or a file, without the API server.

A kind's *directory* is its part of the key below the root, such as `pods` or `GROUP/PLURAL`. That of a custom kind is
found from the CustomResourceDefinitions (the *definitions*). A `State` is the keys at one revision.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress

from balsad.balsadm.base.problem import FAILED, USAGE, NotPermitted, ObjectsNotPermitted, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cli.names import shown
from balsad.balsadm.cluster.paging import common_start
from balsad.balsadm.history.kubernetes.kinds import DEFINITIONS, custom_kinds, is_own, nearest
from balsad.balsadm.history.kubernetes.objects import Object, below, in_directory, likely_directory, objects
from balsad.balsadm.history.state import State
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.copy_names import open_point
from balsad.balsadm.k8s.compressed import UnreadableValueError
from balsad.balsadm.k8s.stored import How, find_stored
from balsad.balsadm.k8s.values import decode
from balsad.balsadm.k8s.yaml_text import to_yaml
from balsad.balsadm.operations.k8s_objects import ParentKind, find_parent_kind
from balsad.client.messages import KeyValue

_NAMESPACE = "default"
_SHOWN = 5


def ls(context: Context) -> None:
    """Print the number of objects of each kind, or the objects of one kind or namespace."""
    kind = context.args[0] if context.args else ""
    namespace = "" if context.flags.on("all-namespaces") else context.flags.text("namespace")
    with opened(context, context.flags.text("at"), kind) as state:
        listed = of_kind(context, state, kind, namespace) if kind else everything(context, state, namespace)
        if kind and namespace:
            listed = [obj for obj in listed if obj.namespace in ("", namespace)]
        context.output.result.update(revision=state.revision, count=len(listed))
        if not listed:
            explain_empty_result(context, state, namespace)
    if context.output.format == "json":
        context.output.result["objects"] = [
            {"kind": obj.kind, "namespace": obj.namespace, "name": obj.name, "key": obj.key} for obj in listed
        ]
    label = _labels(listed)
    if not listed:
        return
    if kind or namespace:
        rows = [(label[obj.kind, obj.group], obj.namespace or "-", obj.name) for obj in listed]
        context.output.table(("kind", "namespace", "name"), rows, header=True)
    else:
        counts = Counter(label[obj.kind, obj.group] for obj in listed)
        context.output.table(("kind", "objects"), [(name, str(counts[name])) for name in sorted(counts)], header=True)


def explain_empty_result(context: Context, state: State, namespace: str) -> None:
    """Say that no object was found, and whether a wrong --etcd-prefix or namespace is the reason."""
    root = root_of(context)
    with suppress(NotPermitted, ObjectsNotPermitted):
        spaces = context.session.call(state.keys(below(root, "namespaces")))
        if not spaces and not context.session.call(state.keys(below(root))):
            context.output.say("k8s.none-below", root=root)
            return
        if namespace and f"{root}/namespaces/{namespace}".encode() not in spaces:
            context.output.say("k8s.none-in", namespace=namespace)
            return
    context.output.say("k8s.none")


def _labels(listed: Sequence[Object]) -> dict[tuple[str, str], str]:
    """Labels of kinds and groups: two groups may have a kind of the same name."""
    kinds = {(obj.kind, obj.group) for obj in listed}
    counts = Counter(kind for kind, _ in kinds)
    return {(kind, group): f"{kind}.{group}" if group and counts[kind] > 1 else kind for kind, group in kinds}


def get(context: Context) -> None:
    kind, name = named(context)
    output = context.flags.text("output")
    if output not in ("yaml", "json"):
        raise Problem("output", code=USAGE, form=output)
    with opened(context, context.flags.text("at"), kind) as state:
        obj, kv = find(context, state, kind, name)
        context.output.result.update(revision=state.revision, key=kv.key)
    stored = find_stored(kv.value)
    if stored is not None and stored.how is How.ENCRYPTED:
        raise Problem("k8s-encrypted", kind=obj.kind, name=obj.name, provider=stored.provider)
    try:
        decoded = decode(kv.value, revision=kv.mod_revision, managed_fields=context.flags.on("show-managed-fields"))
    except UnreadableValueError as error:
        raise Problem(
            "k8s-value", kind=obj.kind, name=name, key=shown(kv.key), quoted=quote(kv.key), reason=str(error)
        ) from error
    context.output.result["object"] = decoded
    context.output.line(
        (to_yaml(decoded) if output == "yaml" else json.dumps(decoded, indent=4, ensure_ascii=False)).rstrip("\n")
    )


def root_of(context: Context) -> str:
    """The prefix under which the API server stores its objects."""
    return context.flags.text("etcd-prefix").rstrip("/")


@contextmanager
def needs(prefix: bytes, *, writes: bool = False, to_find: str = "") -> Iterator[None]:
    """Turn a permission error in the block into a Problem that names the `prefix` to which the user needs access.

    `to_find` is a kind for which `prefix` is read only to locate it; naming its group makes that unnecessary.
    """
    try:
        yield
    except NotPermitted as problem:
        facts = {"user": problem.facts["user"], "prefix": shown(prefix), "quoted": quote(prefix)}
        if to_find:
            raise Problem("k8s-no-definitions", code=USAGE, kind=to_find, **facts) from problem
        raise Problem("k8s-no-write" if writes else "k8s-no-read", code=USAGE, **facts) from problem


@contextmanager
def needs_kind(context: Context, kind: str, *, with_contents: bool = False) -> Iterator[bytes]:
    """The prefix to read for a kind, or for all kinds if none is given. It is reported if the user may not read it.

    `with_contents` includes the contents of a namespace, which can be of any kind.
    """
    root, to_find = root_of(context), ""
    if not kind or (with_contents and find_parent_kind(kind) is ParentKind.NAMESPACE):
        about = below(root)
    elif directory := likely_directory(kind):
        about = below(root, directory, context.flags.text("namespace"))
    else:
        about, to_find = below(root, DEFINITIONS), kind
    with needs(about, to_find=to_find):
        yield about


def common_directory(keys: Sequence[bytes]) -> bytes:
    """The longest prefix of all these keys that ends with a slash."""
    start = common_start(keys)
    return start[: start.rfind(b"/") + 1]


@contextmanager
def opened(context: Context, when: str, kind: str, *, with_contents: bool = False) -> Iterator[State]:
    """The state that `when` means, to look for a kind in it."""
    with ExitStack() as files:
        with needs_kind(context, kind, with_contents=with_contents) as about:
            state = files.enter_context(open_point(context.sources, when, about))
        yield state


def everything(context: Context, state: State, namespace: str = "") -> list[Object]:
    """All objects, or all in a namespace. Each kind is stored under its own prefix."""
    with needs(below(root_of(context))):
        return context.session.call(objects(state, root=root_of(context), namespace=namespace))


def of_kind(context: Context, state: State, kind: str, namespace: str = "") -> list[Object]:
    """The objects of a kind, by any of its names: all, or at least those of a namespace.

    Raises Problem where there is no such kind.
    """
    root = root_of(context)
    # Try the directory that the name suggests, then those of the definitions, and at last search all keys.
    directory = likely_directory(kind)
    listed = _in_directory(context, state, directory, namespace) if directory else []
    if listed:
        return listed
    custom: dict[str, list[str]] = {}
    # The permission to read the definitions is required only if nothing else shows where the kind is stored.
    with suppress(NotPermitted, ObjectsNotPermitted) if directory else needs(below(root, DEFINITIONS), to_find=kind):
        custom = context.session.call(custom_kinds(state, root))
    for plural, _, group in (resource.partition(".") for resource in custom.get(kind.lower(), ())):
        listed += _in_directory(context, state, f"{group}/{plural}", namespace)
    if listed or kind.lower() in custom or is_own(kind):
        return listed
    with suppress(NotPermitted, ObjectsNotPermitted):
        listed = context.session.call(objects(state, root=root, kind=kind))  # their definition may be gone
    if not listed:
        near = nearest(kind, custom)
        if near:
            raise Problem("k8s-kind-near", code=USAGE, kind=kind, near=near)
        raise Problem("k8s-kind", code=USAGE, kind=kind)
    return listed


def _in_directory(context: Context, state: State, directory: str, namespace: str) -> list[Object]:
    """The objects of the namespace. If it has none, those of all other namespaces, so that their location can be
    reported.

    An overloaded etcd should not have to list the pods of all namespaces, and the user may lack that permission.
    """
    root = root_of(context)
    if namespace:
        with needs(below(root, directory, context.flags.text("namespace"))):
            listed = context.session.call(in_directory(state, directory, root=root, namespace=namespace))
        if listed:
            return listed
        with suppress(NotPermitted, ObjectsNotPermitted):
            return context.session.call(in_directory(state, directory, root=root))
        return []
    with needs(below(root, directory)):
        return context.session.call(in_directory(state, directory, root=root))


def named(context: Context) -> tuple[str, str]:
    """KIND and NAME. Raises Problem for an empty one, which an unset variable in a script produces."""
    kind, name = context.args
    if not kind.strip() or not name.strip():
        raise Problem("k8s-empty", code=USAGE)
    return kind, name


def find(context: Context, state: State, kind: str, name: str) -> tuple[Object, KeyValue]:
    """An object by its kind and name, in the namespace of -n or in none. Raises Problem."""
    namespace = context.flags.text("namespace") or _NAMESPACE
    listed = of_kind(context, state, kind, namespace)
    everywhere = [obj for obj in listed if obj.name == name]
    # Only this namespace was listed. Search the others, so that the error can say where the object is.
    if not everywhere and any(obj.namespace == namespace for obj in listed):
        with suppress(NotPermitted, ObjectsNotPermitted):
            everywhere = [obj for obj in of_kind(context, state, kind) if obj.name == name]
    matches = [obj for obj in everywhere if obj.namespace in ("", namespace)]
    if not matches:
        if everywhere:
            spaces = sorted({obj.namespace for obj in everywhere})
            others = ", ".join(spaces[:_SHOWN]) + (", ..." if len(spaces) > _SHOWN else "")
            raise Problem("k8s-namespace", code=USAGE, kind=kind, name=name, namespace=namespace, others=others)
        raise Problem("k8s-no-object", code=FAILED, kind=kind, quoted=quote(kind), name=name, revision=state.revision)
    if len(matches) > 1:
        groups = ", ".join(sorted(shown(obj.key) for obj in matches))
        raise Problem("k8s-several", code=USAGE, kind=kind, name=name, keys=groups)
    return matches[0], context.session.call(state.load([matches[0].key]))[matches[0].key]
