"""Every flag that a message names is accepted by the commands that print it, or by a command that the message names.

A message belongs to the modules that mention its ID. Those of `cli` are run by the commands that declare them;
`PRINTED_BY` has the commands for the layers below.
"""

import re
from functools import cache
from pathlib import Path

import pytest

from balsad import balsadm
from balsad.balsadm.commands import declared
from balsad.balsadm.texts import en, zh
from balsad.balsadm.texts.commands import NEXT_COMMANDS

FLAGS = {name: {"help", *command.merged_flags.flags} for name, command in declared().items()}
REBUILDS = ("recover", "recover quorum", "recover reset", "recover data", "restore")
READERS = (*REBUILDS, "get", "ls", "diff", "history", "du", "rollback", "k8s ls", "k8s get", "k8s undo")
PRINTED_BY = {
    "": tuple(FLAGS),
    "backup/": (*READERS, "protect", "guard", "backup run", "backup follow", "backup verify", "doctor"),
    "backup/protection/": ("protect",),
    "backup/schedule/": ("backup schedule",),
    "backup/catalog/model": (*READERS, "backup show", "backup verify"),
    "backup/configuration/selection": (*READERS, "backup show", "backup verify"),
    "backup/protection/health": (*READERS, "backup show", "backup verify"),
    "backup/restore_points/": (*READERS, "backup show", "backup verify"),
    "cli/backup/changes": ("backup verify",),
    "cli/keys/writ": ("restore", "rollback", "k8s undo"),
    "cli/names": ("ls", "diff", "rollback"),
    "cli/repair/rebuild": REBUILDS,
    "history/": READERS,
    "invocation/context": tuple(name for name in FLAGS if "yes" in FLAGS[name]),
    "invocation/delegation": ("recover",),
    "invocation/pod_refusals": ("cluster add",),
    "invocation/protection": ("protect",),
    "invocation/recovery": ("recover",),
    "invocation/repairs/certificates": ("certs renew",),
    "invocation/repairs/rebuild": REBUILDS,
    "invocation/repairs/space": ("recover space",),
    "operations/certs/": ("certs renew", "recover"),
    "operations/certs/client_certificate": ("certs issue",),
    "operations/engine/links": REBUILDS,
    "operations/membership/": ("member add", "member move", *REBUILDS),
    "operations/membership/remove": ("member remove", "recover"),
    "operations/rebuild/": REBUILDS,
    "operations/upgrade/": ("upgrade",),
    "survey/": ("recover",),
}
"""By the beginning of a module's path; the longest applies. A situation is followed by a command of `recover`."""
ABOUT_A_GIVEN_FLAG = {
    *("at-of-file", "ca-days-shorter", "host-repeated", "limit", "max-txn-ops", "no-statefulset", "peer-url"),
    *("pod-not-gone", "print-without-source", "rollback-when", "timeline-without-point", "url-of-another"),
}
"""Problems with the value of a flag, which the command has therefore accepted."""
ABOUT_SURVIVORS = {"two-places", "two-histories", "two-clusters"}
"""`restore` has its source, so it never chooses among members."""
NOT_MESSAGES = ("help.", "flag.", "example.", "sheet.", "means.", "do.")
"""The last two explain etcd's messages, with etcd's flags."""


@cache
def sources():
    root = Path(balsadm.__file__).parent
    paths = {str(path.relative_to(root).with_suffix("")): path for path in root.rglob("*.py")}
    return {module: path.read_text() for module, path in paths.items() if not module.startswith("texts/")}


def modules_of(text_id):
    kind, name, *_ = text_id.split(".")
    pattern = rf'(\(\s*|id=| else )"{name}"' if kind in ("problem", "finding") else re.escape(f'"{text_id}"')
    return [module for module, source in sources().items() if name in source and re.search(pattern, source)]


def with_commands(text_id, text):
    commands = NEXT_COMMANDS.get(text_id.removeprefix("problem."), ())
    for field, command in zip(("{next}", "{other_next}"), commands, strict=False):
        text = text.replace(field, str(command))
    return text


def loose_flags(text):
    """balsadm's flags in a text, without those of a command that it names."""
    named = [name for name in FLAGS if re.search(rf"balsadm (-C \S+ )?{name}\b|`{name}`", text)]
    prose = re.sub(r"`(?!--)[^`]*`|(`--[^`]*`)|(kubectl|systemctl|k3s|rke2|\{etcdctl\w*\}) [ -~]*", r"\1", text)
    flags = set(re.findall(r"(?<![a-z-])--([a-z][a-z-]*)", prose)) & set.union(*FLAGS.values())
    return flags.difference(*(FLAGS[name] for name in named))


def rejecting(module, flag):
    prefix = max(filter(module.startswith, PRINTED_BY), key=len)
    own = [name for name, command in declared().items() if f".{module.replace('/', '.')}:" in command.run]
    if own and not prefix:  # each of its commands has functions of its own
        return [] if any(flag in FLAGS[name] for name in own) else own
    return [name for name in PRINTED_BY[prefix] if flag not in FLAGS[name]]


def faults(texts):
    return [
        f"{text_id} in {module}: --{flag} is unknown to {', '.join(commands[:4])}"
        for text_id, text in texts.items()
        if "--" in text and not text_id.startswith(NOT_MESSAGES)
        if text_id.removeprefix("problem.") not in ABOUT_A_GIVEN_FLAG
        for flag in sorted(loose_flags(with_commands(text_id, text)))
        for module in modules_of(text_id)
        if (commands := rejecting(module, flag))
        if commands != ["restore"] or text_id.removeprefix("problem.") not in ABOUT_SURVIVORS
    ]


@pytest.mark.parametrize("language", [en, zh], ids=["en", "zh"])
def test_a_named_flag_is_accepted(language):
    assert faults(language.TEXTS) == []


def test_a_flag_of_another_command_is_found_unless_that_command_is_named():
    assert faults({"problem.no-identity": "Pass --new-key."})
    assert not faults({"problem.no-identity": "Pass --new-key to `balsadm protect`."})
