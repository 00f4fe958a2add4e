"""All subcommands of balsadm with their flags. Their help texts are `help.COMMAND` and `flag.NAME`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from balsad.ctl.command import Command
from balsad.ctl.flags import BOOL, DURATION, INT, STRING, STRINGS, Flag

_SECOND_NS: Final = 1_000_000_000
_HERE: Final = "balsad.balsadm.cli."

GROUPS: Final = (
    ("look", ("status", "doctor", "top", "explain", "du", "check-disk")),
    ("keep-safe", ("protect", "backup")),
    ("repair", ("recover", "restore")),
    ("maintain", ("certs", "member", "restart", "upgrade")),
    ("past", ("get", "ls", "diff", "history", "rollback")),
    ("kubernetes", ("k8s",)),
    ("watch", ("guard", "audit", "ui")),
    ("set-up", ("demo", "cluster", "completion", "version")),
)
"""The groups of `balsadm help`: the text `group.ID`, then its subcommands."""


def common_flags() -> list[Flag]:
    """Flags of every command: the cluster, etcdctl's connection flags, the output format."""
    return [
        text("cluster", "C"),
        *lists("endpoints"),
        *texts("cacert", "cert", "key", "user", "password"),
        switch("insecure-skip-tls-verify"),
        Flag(DURATION, "dial-timeout", 2 * _SECOND_NS, ""),
        Flag(DURATION, "command-timeout", 5 * _SECOND_NS, ""),
        text("discovery-srv", "d"),
        text("write-out", "w", "simple"),
        text("lang"),
        switch("schema"),
    ]


def change_flags() -> list[Flag]:
    """Flags of every command that changes something: `Context.confirm` reads them."""
    return [switch("dry-run"), switch("yes")]


def text(name: str, shorthand: str = "", default: str = "") -> Flag:
    return Flag(STRING, name, default, "", shorthand)


def texts(*names: str) -> list[Flag]:
    return [text(name) for name in names]


def lists(*names: str) -> list[Flag]:
    return [Flag(STRINGS, name, [], "") for name in names]


class _RepeatedFlag(Flag):
    """A list flag whose values may contain commas."""

    def set(self, text: str) -> None:
        super().set('"' + text.replace('"', '""') + '"')


def repeated(*names: str) -> list[Flag]:
    return [_RepeatedFlag(STRINGS, name, [], "") for name in names]


def number(name: str, default: int = 0) -> Flag:
    return Flag(INT, name, default, "")


def switch(name: str, shorthand: str = "") -> Flag:
    return Flag(BOOL, name, False, "", shorthand)


def renamed(former_name: str, flag: Flag) -> Flag:
    flag.former_name = former_name
    return flag


def make_root() -> Command:
    """Build the command tree. Each run needs a new one, because flags hold their values."""
    restore = texts("at", "to-dir", "name", "prefix", "print") + [switch("delete-new"), switch("without-lease")]
    ui = [text("listen", default="127.0.0.1:2390"), switch("allow-changes"), *texts("ui-cert", "ui-key")]
    return Command(
        "balsadm",
        run=_HERE + "status:front",
        persistent_flags=common_flags(),
        commands=[
            _subcommand("status", "status:run", switch("watch")),
            _subcommand(
                "doctor [CHECK...]", "doctor:run", switch("skip-hosts"), text("root", default="/"), *_backup_flags()
            ),
            _subcommand(
                "top", "top:run", *texts("at", "window"), number("limit", 10), switch("once"), switch("skip-hosts")
            ),
            _subcommand(
                "check-disk [DIR]", "check_disk:run", text("duration", default="10s"), *lists("only"), *change_flags()
            ),
            _subcommand("explain [TEXT...]", "explain:run"),
            _subcommand(
                "du [PREFIX]", "du:run", text("backup"), number("depth", 2), number("limit", 20), *_backup_flags()
            ),
            _protect(),
            _backup(),
            _recover(),
            _subcommand("restore [BACKUP]", "restore:run", *restore, *_restore_point_flags(), *_cluster_flags()),
            _certs(),
            _member(),
            _subcommand(
                "restart [MEMBER...]", "restart:run", *repeated("set", "unset"), text("observe"), *_roll_flags()
            ),
            _upgrade(),
            *_past(),
            _k8s(),
            _guard(),
            _audit(),
            _subcommand("ui", "ui:run", *ui, *_backup_flags()),
            _cluster(),
            _subcommand(
                "demo", "demo:run", text("etcd"), commands=[_subcommand("break SCENARIO", "demo:cause_disaster")]
            ),
            _subcommand("completion SHELL", "completion:run"),
            _subcommand("version", "version:run"),
        ],
    )


def _subcommand(use: str, run: str, *flags: Flag, commands: Sequence[Command] = ()) -> Command:
    """A command that runs a function of this package, "module:function"."""
    return Command(use, run=_HERE + run, flags=flags, commands=commands)


def _backup_flags() -> list[Flag]:
    """Flags of commands that read backups."""
    return texts("target", "identity")


def _restore_point_flags() -> list[Flag]:
    """Flags of commands that read a past state."""
    return [*_backup_flags(), text("timeline")]


def _protect() -> Command:
    targets = [text("target"), *repeated("target-option"), text("copy"), *repeated("copy-option"), switch("no-copy")]
    encryption = [switch("encrypt"), switch("new-key"), *lists("recipient"), text("identity"), switch("unencrypted")]
    schedule = [*texts("every", "time", "max-lag", "metrics-file"), *_keep_flags(), *lists("copy-keep")]
    return _subcommand("protect [NAME]", "protect:run", *targets, *encryption, *schedule, *change_flags())


def _backup() -> Command:
    once = [renamed("from", text("member")), *texts("every", "once-per", "metrics-file"), switch("read-all")]
    once.append(renamed("no-proof", switch("no-restore-test")))
    schedule = [*texts("every", "time", "print", "secret"), switch("remove"), switch("follow")]
    return Command(
        "backup",
        persistent_flags=_backup_flags(),
        commands=[
            _subcommand("run", "backups:run", *once, *lists("recipient"), switch("unencrypted"), *_keep_flags()),
            _subcommand("follow", "follow:run", *_follow_flags()),
            _subcommand("check", "backup_place:check"),
            _subcommand("list", "backups:list_all", text("max-age")),
            _subcommand("show BACKUP", "backups:show", text("timeline")),
            _subcommand(
                "verify [BACKUP]",
                "backups:verify",
                renamed("drill", switch("restore-test")),
                switch("read-all"),
                switch("changes"),
                text("timeline"),
            ),
            _subcommand("schedule", "schedule:run", *schedule),
            _subcommand("prune", "backups:prune", switch("dry-run"), *_keep_flags()),
        ],
    )


def _keep_flags() -> list[Flag]:
    return [number(f"keep-{period}") for period in ("hourly", "daily", "weekly", "monthly")] + texts(
        "keep-within", "keep-changes", "keep-replaced"
    )


def _follow_flags() -> list[Flag]:
    """Flags of commands that run continuous backup."""
    return [*texts("every", "max-lag", "metrics-file"), *lists("recipient"), *_keep_flags()]


def _guard() -> Command:
    flags = [switch("dry-run"), *_backup_flags(), *_follow_flags()]
    return _subcommand(
        "guard",
        "guard:run",
        *flags,
        commands=[
            _subcommand("status", "guard:status"),
            _subcommand("pause DURATION", "guard:pause"),
            _subcommand("resume", "guard:resume", *change_flags()),
            _subcommand("test", "guard:test"),
            _subcommand("install", "guard:install", *texts("print", "secret"), switch("remove")),
        ],
    )


def _cluster_flags() -> list[Flag]:
    """Flags of commands that make a new cluster: its members, and those that cannot come back."""
    return lists("members", "only", "gone") + repeated("ca-key") + change_flags()


def _recover() -> Command:
    return _subcommand(
        "recover",
        "recover_dispatch:run",
        *lists("gone", "address"),
        text("from"),
        *repeated("ca-key"),
        *change_flags(),
        commands=[
            _subcommand("member NAME", "recover:member", *texts("peer-url", "print"), *change_flags()),
            _subcommand("quorum", "rebuild:quorum", *texts("from", "print"), *_cluster_flags()),
            _subcommand("reset", "rebuild:reset", *texts("from", "print"), *_cluster_flags()),
            _subcommand("data", "rebuild:data", text("from"), switch("accept-loss"), *_cluster_flags()),
            _subcommand("space", "recover:space", text("keep"), *change_flags()),
            _subcommand("leader NAME", "recover:leader", *change_flags()),
            _subcommand("resume", "recover:resume", text("timeout"), text("observe"), *change_flags()),
            _subcommand("abandon", "recover:abandon", *change_flags()),
            _subcommand("clean", "recover:clean", text("older-than", default="7d"), *change_flags()),
        ],
    )


def _roll_flags() -> list[Flag]:
    """Flags of commands that may restart members."""
    return [text("timeout", default="5m"), *change_flags()]


def _certs() -> Command:
    renew = [switch("ca"), *repeated("ca-key"), number("days"), number("ca-days"), *texts("within", "csr")]
    return _subcommand(
        "certs",
        "certs:list_all",
        commands=[
            _subcommand("renew", "certs:renew", *renew, text("observe"), *_roll_flags()),
            _subcommand("install DIR", "certs:install", text("observe"), *_roll_flags()),
        ],
    )


def _member() -> Command:
    return Command(
        "member",
        commands=[
            _subcommand("add NAME", "membership:add", *texts("host", "address"), *repeated("ca-key"), *_roll_flags()),
            _subcommand("remove NAME", "membership:remove", switch("gone"), *change_flags()),
            _subcommand("move NAME", "membership:move", text("to"), *repeated("ca-key"), *_roll_flags()),
        ],
    )


def _upgrade() -> Command:
    actions = [text("to"), switch("check"), switch("finalize"), switch("rollback")]
    return _subcommand(
        "upgrade", "upgrade:run", *actions, *lists("only"), text("level"), text("observe"), *_roll_flags()
    )


def _past() -> list[Command]:
    below = [switch("prefix"), number("limit")]
    back = [text("to"), switch("prefix"), switch("without-lease"), number("max-txn-ops", 128)]
    return [
        _subcommand("get KEY", "history:get", text("at"), switch("hex"), *_restore_point_flags()),
        _subcommand("ls [KEY|PREFIX]", "history:ls", text("at"), *below, *_restore_point_flags()),
        _subcommand("diff [KEY|PREFIX]", "history:diff", *texts("from", "to"), *below, *_restore_point_flags()),
        _subcommand("history KEY", "history:history", text("at"), number("limit", 20), *_backup_flags()),
        _subcommand("rollback KEY|PREFIX", "rollback:rollback", *back, *_restore_point_flags(), *change_flags()),
    ]


def _k8s() -> Command:
    ls = [text("at"), switch("all-namespaces", "A")]
    get = [text("at"), text("output", "o", "yaml"), switch("show-managed-fields")]
    delete = [switch("finalizers-only"), switch("all"), switch("all-namespaces", "A")]
    undo = [text("at"), switch("without-lease")]
    return Command(
        "k8s",
        persistent_flags=[text("namespace", "n"), text("etcd-prefix", default="/registry")],
        commands=[
            _subcommand("ls [KIND]", "k8s:ls", *ls, *_restore_point_flags()),
            _subcommand("get KIND NAME", "k8s:get", *get, *_restore_point_flags()),
            _subcommand("delete KIND [NAME]", "k8s_delete:delete", *delete, *change_flags()),
            _subcommand("undo ID|KIND [NAME]", "k8s_undo:undo", *undo, *_restore_point_flags(), *change_flags()),
        ],
    )


def _audit() -> Command:
    wanted = texts("prefix", "address", "call", "since", "until")
    shown = [switch("refused"), switch("oldest-first"), number("limit", 100)]
    return _subcommand("audit [KEY]", "audit:run", *wanted, *lists("log"), *shown)


def _cluster() -> Command:
    return Command(
        "cluster",
        commands=[
            _subcommand("add NAME", "clusters:add", *texts("kubernetes", "context", "container", "helper-image")),
            _subcommand(
                "create NAME",
                "membership:create",
                *lists("hosts"),
                renamed("from", text("release")),
                text("program-dir", default="/opt"),
                *_roll_flags(),
            ),
            _subcommand("list", "clusters:list_all"),
            _subcommand("show [NAME]", "clusters:show"),
            _subcommand("use NAME", "clusters:use"),
            _subcommand("remove NAME", "clusters:remove"),
        ],
    )
