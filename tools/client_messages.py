"""Writes src/balsad/client/messages.py from the .proto files; `make proto` runs it.

The client has its own message classes, because importing the protobuf runtime is too slow for short-lived tools.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from balsad.server.proto import auth_pb2, kv_pb2, rpc_pb2

TARGET: Final = Path(__file__).resolve().parent.parent / "src/balsad/client/messages.py"

HEADER: Final = '''"""The messages of etcd's gRPC API, with the names that etcd gives them.

Written by tools/client_messages.py from rpc.proto, kv.proto and auth.proto: do not edit. Fields that belong to a oneof
are None while absent, and so is a message that may be missing.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar

from balsad.client.codec import BOOL, BYTES, ENUM, INT64, STRING, UINT64, Message, add_field, field
'''

UNUSED: Final = {
    *("HashRequest", "HashResponse", "LeaseCheckpoint", "LeaseCheckpointRequest", "LeaseCheckpointResponse"),
    *("DowngradeVersionTestRequest", "User", "Role"),
}
"""Messages that no client sends or receives."""

MAY_BE_MISSING: Final = {"prev_kv", "options", "downgradeInfo"}

# By the numbers of FieldDescriptor.TYPE_...: kind, annotation.
KINDS: Final = {
    3: ("INT64", "int"),
    4: ("UINT64", "int"),
    5: ("INT64", "int"),
    8: ("BOOL", "bool"),
    9: ("STRING", "str"),
    12: ("BYTES", "bytes"),
    13: ("UINT64", "int"),
    14: ("ENUM", "int"),
}


def describe(field: Any) -> tuple[str, str]:
    """The annotation of a field, and the arguments of its `field` call."""
    nested = field.message_type
    kind, annotation = KINDS[field.type] if nested is None else (nested.name, nested.name)
    if field.is_repeated:
        return f"Sequence[{annotation}]", f"{field.number}, {kind}, repeated=True"
    if field.containing_oneof or (nested is not None and field.name in MAY_BE_MISSING):
        return f"{annotation} | None", f"{field.number}, {kind}, optional=True"
    return annotation, f"{field.number}, {kind}"


class Writer:
    def __init__(self) -> None:
        self.text = HEADER
        self.written: set[str] = set()
        self.deferred: dict[str, list[str]] = {}
        """By message not yet generated: the calls that add fields of its type to earlier messages."""

    def message(self, message: Any) -> None:
        self.text += f"\n\nclass {message.name}(Message):\n"
        for field in sorted(message.fields, key=lambda field: field.number):
            annotation, arguments = describe(field)
            nested = field.message_type
            if nested is None or nested.name in self.written:
                self.text += f"    {field.name}: {annotation} = field({arguments})\n"
            else:
                self.text += f"    {field.name}: {annotation} = ()\n"
                call = f'\n\nadd_field({message.name}, "{field.name}", {arguments})\n'
                self.deferred.setdefault(nested.name, []).append(call)
        if not message.fields:
            self.text += '    """No fields."""\n'
        values = [value for kind in message.enum_types for value in kind.values]
        if values:
            self.text += "\n" + "".join(f"    {value.name}: ClassVar[int] = {value.number}\n" for value in values)
        self.written.add(message.name)
        self.text += "".join(self.deferred.pop(message.name, []))


def dependency_order(message: Any, all_messages: dict[str, Any], path: tuple[str, ...] = ()) -> list[str]:
    """The names of a message's dependencies, innermost first, then its own. Cycles are broken at the back edge."""
    names = []
    for field in message.fields:
        nested = field.message_type
        if nested is not None and nested.name not in (*path, message.name):
            names += dependency_order(all_messages[nested.name], all_messages, (*path, message.name))
    return [*names, message.name]


def main() -> None:
    files = (kv_pb2, auth_pb2, rpc_pb2)
    messages: dict[str, Any] = {}
    for file in files:
        messages |= file.DESCRIPTOR.message_types_by_name
    writer = Writer()
    for value in rpc_pb2.DESCRIPTOR.enum_types_by_name["AlarmType"].values:
        writer.text += f"\nALARM_{value.name} = {value.number}"
    writer.text += "\n"
    for file in files:
        for message in file.DESCRIPTOR.message_types_by_name.values():
            if message.name in UNUSED:
                continue
            for name in dependency_order(message, messages):
                if name not in writer.written:
                    writer.message(messages[name])
    TARGET.write_text(writer.text)


if __name__ == "__main__":
    main()
