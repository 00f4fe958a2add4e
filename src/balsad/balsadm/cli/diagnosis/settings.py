"""`balsadm settings`: each member's settings, the differences first."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.cluster.cluster_client import connect
from balsad.balsadm.doctor.installed_settings import newer_config
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.hosts.transport.reading import reading_hosts
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.survey.inputs import Depth, visiting_hosts
from balsad.balsadm.survey.member_search.member_hosts import inspect_members
from balsad.balsadm.survey.setting_comparison import Agreement, ComparedSetting, MemberValue, compare_settings
from balsad.server.config.flag_table import FLAGS


def run(context: Context) -> None:
    output, names = context.output, [name.lstrip("-") for name in context.args]
    context.session.needs_login = False  # the hosts show the settings, also without a quorum
    context.announce_cluster()
    with visiting_hosts(Depth.ALL_HOSTS, may_prompt=True), reading_hosts():
        members = inspect_members(context.session, connect(context.session, may_be_down=True), with_unstarted=True)
        edited = [finding for found in on_all(members, newer_config) for finding in found]
    members.sort(key=lambda member: member.name)
    settings = [setting for setting in compare_settings(members) if not names or setting.name in names]
    unset = [name for name in names if all(setting.name != name for setting in settings)]
    if unknown := [name for name in unset if name not in FLAGS]:
        raise Problem("setting-unknown", code=USAGE, name=unknown[0])

    output.result["settings"] = [_as_result(setting) for setting in settings]
    for agreement, group in groupby(settings, lambda setting: setting.agreement):
        output.say(f"settings.{agreement.name.lower()}")
        rows = [row for setting in group for row in _rows(context, setting)]
        output.table(("setting", "member", "value", "stored-in"), rows, header=True)
    output.report(*edited)
    if unset:
        output.say("settings.unset", names=", ".join(unset))
    for member in members:
        if member.server is None or member.server.settings is None:
            output.find("settings-unread", severity="error", about=member.name, reason=_why_unread(context, member))


def _rows(context: Context, setting: ComparedSetting) -> Iterator[tuple[str, str, str, str]]:
    """Yield one row for each member, or one for all if they have the same value in the same place."""
    cells = [(value.member, _describe(context, value), _place(value)) for value in setting.values]
    if setting.agreement is Agreement.SAME and len({cell[1:] for cell in cells}) == 1:
        cells = [(context.text("settings.all"), *cells[0][1:])]
    for number, cell in enumerate(cells):
        yield ("" if number else setting.name, *cell)


def _describe(context: Context, value: MemberValue) -> str:
    running, stored = (
        context.text("settings.default") if text is None else text for text in (value.running, value.stored)
    )
    if value.is_unapplied:
        return context.text("settings.unapplied", running=running, stored=stored)
    return running if value.is_running else context.text("settings.stopped", stored=stored)


def _place(value: MemberValue) -> str:
    place = value.place
    if place is None:
        return ""
    return place.key if place.path is None else f"{place.path}:{place.line}"


def _as_result(setting: ComparedSetting) -> dict[str, object]:
    members = []
    for value in setting.values:
        entry: dict[str, object] = {"member": value.member, "is_unapplied": value.is_unapplied}
        if value.is_running:
            entry["running"] = value.running
        if value.is_stored:
            entry["stored"] = value.stored
        if value.place is not None and value.place.path is not None:
            entry |= {"path": value.place.path, "line": value.place.line}
        members.append(entry)
    return {"name": setting.name, "differs": setting.agreement is Agreement.DIFFERENT, "members": members}


def _why_unread(context: Context, member: Installation) -> str:
    if member.problem is not None:
        return context.text(f"problem.{member.problem.id}", **member.problem.facts)
    if member.installer.owns_files:
        return context.text("settings.managed", installer=member.installer.value)
    return context.text("settings.no-files", host=member.host.place)
