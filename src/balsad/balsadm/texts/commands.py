"""The commands that each problem suggests, best first, unless its code calls `Problem.suggest`.

Its message may name them, as `{next}` and `{other_next}`. tests/unit/balsadm/cli/test_cli_advice.py parses them.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from balsad.balsadm.base.next_command import Advice, CertificateChange, NextCommand, balsadm
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.shell import Quoted

NEXT_COMMANDS: Final[dict[str, tuple[NextCommand | str, ...]]] = {
    **dict.fromkeys(
        (
            *("unreachable", "no-answer", "no-login", "other-keys", "member-crashed", "members-unexpected"),
            *("member-unhealthy-after", "old-cluster-serves", "alarm-remains", "goal-unobserved"),
            *("goal-member-missing", "goal-member-remains", "goal-other-address", "goal-other-data"),
            *("unknown-message", "roll-unhealthy", "roll-alarm", "roll-timeout", "roll-other-data"),
            *("membership-unhealthy", "upgrade-downgrade-blocked"),
        ),
        (balsadm("doctor"),),
    ),
    **dict.fromkeys(
        (
            *("cluster-has-job", "cluster-has-operation", "dependents-stopped", "files-deleted", "undo-when"),
            *("risk-not-accepted", "k8s-which-namespace", "no-deletion"),
            *("unit-not-reloaded", "unit-masked", "manifest-duplicate", "manifest-unparsable", "kubelet-stopped"),
            *(
                "old-member-serves",
                "members-forgotten",
                "manifest-moved",
                "manifest-missing",
                "data-off-volume",
                "parent-denied",
                "file-denied",
                "files-missing",
                "config-file-missing",
                "config-file-unparsable",
            ),
            *(
                "kubernetes-failed",
                "no-statefulset",
                "pod-not-stopped",
                "helper-pending",
                "node-lost",
                "pods-not-added",
            ),
            *(
                "pods-owned-by-operator",
                "pods-owned-by-manifest",
                "installer-owns",
                "disk-not-mounted",
                "no-forwarding",
            ),
        ),
        ("command",),
    ),
    **dict.fromkeys(
        (
            *("no-such-backup", "several-clusters", "manifest-altered", "no-chain", "moment-before"),
            *("backup-not-in-timeline",),
        ),
        (balsadm("backup list"),),
    ),
    **dict.fromkeys(
        (
            *("repair-of-earlier", "journal-damaged", "operation-overtaken", "copy-outdated", "new-data-lost"),
            *("cluster-replaced", "members-added"),
        ),
        (balsadm("recover abandon"),),
    ),
    **dict.fromkeys(
        ("demo-unrepaired", "nobody-answers", "no-voting-member", "not-in-time", "no-successor"), (balsadm("status"),)
    ),
    **dict.fromkeys(("settings-without-file", "no-model"), (balsadm("status"),)),  # a repetition would be refused too
    **dict.fromkeys(("command-elsewhere", "ui-read-only"), ()),
    **dict.fromkeys(("settings-not-editable", "settings-behind-wrapper", "ca-not-loaded"), (balsadm("restart"),)),
    **dict.fromkeys(("snapshot-url", "no-such-snapshot"), (balsadm("backup list", "--target", "{url}"),)),
    **dict.fromkeys(("renew-ca-first", "cert-is-ca"), (CertificateChange.of("certs renew", "--ca"),)),
    **dict.fromkeys(("rollback-when", "no-key"), (balsadm("history", "{quoted}"),)),
    **dict.fromkeys(("k8s-kind", "k8s-kind-near"), (balsadm("k8s ls"),)),
    **dict.fromkeys(("only-member", "no-survivor", "zombie-member"), (balsadm("recover"),)),
    **dict.fromkeys(("quorum-would-be-lost", "salvage-which"), (balsadm("recover quorum"),)),
    "policy-outdated": (balsadm("protect"),),
    "policy-changed": (balsadm("protect"),),
    "target-empty": (balsadm("backup check"),),
    "target-full": (balsadm("backup prune", "--keep-daily", "7"),),
    "follow-run": (balsadm("backup run"),),
    "job-backup-unusable": (balsadm("backup show", "{name}", "--target", "{url}"),),
    "follow-verify": (balsadm("backup verify"),),
    "certificate-ended": (CertificateChange.of("certs renew"),),
    "check-disk-dd": (balsadm("check-disk", "{quoted}"),),
    "unknown-cluster": (balsadm("cluster add", "{name}"),),
    "demo-not-running": (balsadm("demo"),),
    "keys-differ": (balsadm("doctor", "hash-differs"),),
    "keys-uncompared": (balsadm("doctor", "hash-differs"),),
    "unknown-message-near": (balsadm("explain", "{name}"),),
    "k8s-value": (balsadm("get", "{quoted}", "--hex"),),
    "top-no-history": (balsadm("guard"),),
    "guard-runs": (balsadm("guard status"),),
    "k8s-no-object": (balsadm("k8s ls", "{quoted}"),),
    "empty-key": (balsadm("ls"),),
    "not-a-pod": (balsadm("member remove", "{name}", "--gone"),),
    "changes-not-stored": (balsadm("protect"),),
    "source-broken": (balsadm("recover data"),),
    "restart-without-data": (balsadm("recover member", "{member}"),),
    "member-of-another": (balsadm("recover member", "{name}"),),
    "member-silent-first": (balsadm("recover member", "{quoted}"),),
    "other-cluster-serves": (balsadm("recover reset"),),
    "restored-unverified": (balsadm("recover resume"),),
    "repair-unfinished": (balsadm("recover resume"), balsadm("recover abandon")),
    "still-full": (balsadm("recover space"),),
    "forces-new-cluster": (balsadm("restart", "--unset", "force-new-cluster"),),
    "nothing-to-salvage": (balsadm("recover", "--from", "COPY"),),
    "salvage-loss": ("command",),
    "goal-not-upgraded": (balsadm("upgrade"),),
    "member-held-back": (balsadm("upgrade", "--rollback"), balsadm("upgrade", "--finalize")),
}
"""By problem ID. A string names the fact that is the command. An argument `{NAME}` stands for that fact."""


def commands_of(problem: Problem) -> list[Advice]:
    """The commands that a problem with this ID suggests."""
    return list(commands_by_field(problem.id, problem.facts | problem.commands).values())


def commands_by_field(problem_id: str, facts: Mapping[str, Any]) -> dict[str, Advice]:
    """The same commands, by the field that stands for each in the message."""
    words = {f"{{{name}}}": Quoted(value) if name == "quoted" else str(value) for name, value in facts.items()}
    commands: dict[str, Advice] = {}
    for field, entry in zip(("next", "other_next"), NEXT_COMMANDS.get(problem_id, ()), strict=False):
        if isinstance(entry, str):
            commands[entry] = facts[entry]
        else:
            commands[field] = replace(entry, arguments=tuple(words.get(word, word) for word in entry.arguments))
    return commands
