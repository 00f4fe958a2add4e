"""Import paths and names of earlier releases, and the import hook that keeps them working.

An old path gives the same module object as the new one, so classes keep their identity and old pickles load. Rows of
`MODULES` are prefixes and apply repeatedly: `balsad.ops.problem` becomes `balsad.server.offline.problem` and then
`balsad.balsadm.base.problem`. To move a module, add one row from its current path to its new one.

Code in this project never imports an old path.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder

TYPE_CHECKING = False  # Every program loads this module, and importing `typing` takes milliseconds.
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from types import CodeType, ModuleType
    from typing import Any


def _moved_into(old_package: str, new_package: str, modules: str) -> dict[str, str]:
    return {f"{old_package}.{name}": f"{new_package}.{name}" for name in modules.split()}


def _renamed(old_package: str, new_package: str, pairs: str) -> dict[str, str]:
    """`pairs` has the form "old:new old:new"."""
    return {f"{old_package}.{old}": f"{new_package}.{new}" for old, new in (pair.split(":") for pair in pairs.split())}


MODULES: dict[str, str] = {
    # base
    **_moved_into("balsad", "balsad.base", "go wire checksum http2_frames interval_tree merge_sort dns_srv"),
    **_moved_into("balsad", "balsad.base", "typed_text standard_streams lazy"),
    **_moved_into("balsad.server.transport.tls", "balsad.base.tls", "client context files faults verifier"),
    **_moved_into("balsad.server.transport.tls", "balsad.base.tls", "chain certificate der names"),
    "balsad.testing.ports": "balsad.base.ports",
    "balsad.stand_in": "balsad.base.mypyc_compat",
    "balsad.durations": "balsad.base.go.durations",
    "balsad.go_json": "balsad.base.go.json",
    "balsad.go_quote": "balsad.base.go.quote",
    "balsad.go_signals": "balsad.base.go.signals",
    "balsad.go_strings": "balsad.base.go.strings",
    "balsad.base.go.moments": "balsad.base.go.timestamps",
    "balsad.etcd3.answers": "balsad.etcd3.responses",
    # client
    "balsad.client.loop_faces": "balsad.client.loop_protocols",
    "balsad.client.whole_answers": "balsad.client.fast_responses",
    # server
    **_moved_into("balsad", "balsad.server", "api peer discovery proxy embed raft mvcc lease auth membership"),
    **_moved_into("balsad", "balsad.server", "v2store storage transport config observe env proto"),
    **_moved_into("balsad.server", "balsad.server.core", "access apply bootstrap callbacks hand_over kv levels log"),
    **_moved_into("balsad.server", "balsad.server.core", "member member_changes parts passwords peer_links protocols"),
    **_moved_into("balsad.server", "balsad.server.core", "reads request_text service snapshots timers v2"),
    "balsad.server.core.log.waiting": "balsad.server.transport.admission",
    "balsad.ops": "balsad.server.offline",
    "balsad.server.upkeep": "balsad.server.core.maintenance",
    "balsad.server.core.maintenance.counts": "balsad.server.core.maintenance.metrics",
    "balsad.server.core.maintenance.late_watchers": "balsad.server.core.maintenance.unsynced_watchers",
    "balsad.server.api.v3.led_streams": "balsad.server.api.v3.require_leader",
    "balsad.server.config.form": "balsad.server.config.build_info",
    "balsad.server.mvcc.changed_since": "balsad.server.mvcc.listing_counts",
    "balsad.server.peer.client_tls": "balsad.server.transport.tls.listeners",
    "balsad.server.peer.counts": "balsad.server.peer.metrics",
    "balsad.server.peer.errands": "balsad.server.transport.task_set",
    "balsad.server.peer.self_signed": "balsad.server.transport.tls.self_signed",
    "balsad.server.peer.tls": "balsad.server.transport.tls.peer",
    "balsad.server.storage.wal.sync_way": "balsad.server.storage.wal.syncer",
    "balsad.server.transport.handshake_errors": "balsad.server.transport.tls.handshake_errors",
    "balsad.server.transport.revocation": "balsad.server.transport.tls.revocation",
    "balsad.server.api.gateway.pages": "balsad.server.api.gateway.handlers",
    "balsad.server.api.member_pages": "balsad.server.api.web_backend",
    "balsad.server.api.v2.form": "balsad.server.api.v2.parameters",
    "balsad.server.api.web.answers": "balsad.server.api.web.responses",
    "balsad.server.api.web.pages": "balsad.server.api.web.info_handlers",
    "balsad.server.api.web.pprof.pages": "balsad.server.api.web.pprof.handlers",
    "balsad.server.core.hand_over": "balsad.server.core.leadership_transfer",
    "balsad.server.core.kv.answers": "balsad.server.core.kv.responses",
    "balsad.server.peer.member_pages": "balsad.server.peer.member_handlers",
    "balsad.server.peer.raft_pages": "balsad.server.peer.raft_handlers",
    "balsad.server.proxy.pages": "balsad.server.proxy.http_handlers",
    "balsad.server.transport.http1_answer": "balsad.server.transport.http1_response",
    # balsadm
    **_moved_into("balsad", "balsad.balsadm", "backup changes repair doctor guard inventory k8s ui texts"),
    **_moved_into("balsad.server.offline", "balsad.balsadm", "problem finding members call_problem plain"),
    **_moved_into("balsad.server.offline", "balsad.balsadm", "state_dir times sizes"),
    "balsad.ctl.balsadm": "balsad.balsadm.cli",
    "balsad.balsadm.cli.texts": "balsad.balsadm.texts",
    "balsad.balsadm.cli.cluster_file": "balsad.balsadm.config.cluster_file",
    "balsad.balsadm.cli.columns": "balsad.balsadm.output.columns",
    "balsad.balsadm.cli.connection": "balsad.balsadm.cluster.connection",
    "balsad.balsadm.cli.installation": "balsad.balsadm.invocation.installation",
    "balsad.balsadm.cli.frame": "balsad.balsadm.invocation.context",
    "balsad.balsadm.backup.changes.proof": "balsad.balsadm.backup.changes.verification",
    "balsad.balsadm.doctor.pages": "balsad.balsadm.doctor.http_probes",
    **_moved_into(
        "balsad.balsadm",
        "balsad.balsadm.base",
        "problem finding plain files disk_space sizes state_dir times shell redaction",
    ),
    **_moved_into("balsad.balsadm", "balsad.balsadm.output", "columns progress terminal"),
    **_moved_into("balsad.balsadm", "balsad.balsadm.config", "toml_edit"),
    **_moved_into(
        "balsad.balsadm", "balsad.balsadm.cluster", "call_problem connection members paging probing session verdict"
    ),
    **_moved_into("balsad.balsadm", "balsad.balsadm.invocation", "context subcommand"),
    **_moved_into("balsad.balsadm", "balsad.balsadm.cli", "suggestions"),
    **_moved_into("balsad.balsadm", "balsad.balsadm.history", "usage"),
    **_moved_into("balsad.balsadm", "balsad.balsadm.backup", "changes timelines schedule"),
    **_moved_into("balsad.balsadm", "balsad.balsadm.operations", "certs membership upgrade"),
    **_moved_into(
        "balsad.balsadm.operations.recover",
        "balsad.balsadm.operations.engine",
        "runner journal steps host_lock cluster_client same_keys leftovers",
    ),
    **_moved_into("balsad.balsadm.operations.recover", "balsad.balsadm.history", "salvage log_entries contents"),
    **_moved_into(
        "balsad.balsadm.operations.restart", "balsad.balsadm.hosts", "files installers release service settings unit"
    ),
    **_moved_into("balsad.balsadm.hosts", "balsad.balsadm.cluster", "zombies"),
    **_moved_into("balsad.balsadm.operations.recover", "balsad.balsadm.hosts", "host_script"),
    **_moved_into("balsad.balsadm.operations.restart", "balsad.balsadm.operations.engine", "installed_program"),
    **_moved_into("balsad.balsadm.doctor", "balsad.balsadm.cluster", "raft_traffic metrics"),
    "balsad.balsadm.config_keys": "balsad.balsadm.config.keys",
    "balsad.balsadm.inventory": "balsad.balsadm.hosts",
    "balsad.balsadm.repair": "balsad.balsadm.operations.recover",
    "balsad.balsadm.operations.recover.damaged_data": "balsad.balsadm.cli.damaged_data",
    "balsad.balsadm.rolling": "balsad.balsadm.operations.restart",
    "balsad.balsadm.hosts.members": "balsad.balsadm.cluster.member_records",
    "balsad.balsadm.hosts.service": "balsad.balsadm.hosts.supervisor",
    "balsad.balsadm.hosts.hosts": "balsad.balsadm.hosts.host",
    "balsad.balsadm.operations.recover.hosts": "balsad.balsadm.hosts.data_transfer",
    "balsad.balsadm.operations.restart.engine": "balsad.balsadm.operations.engine.rolling",
    "balsad.balsadm.operations.restart.members": "balsad.balsadm.operations.engine.member_hosts",
    # balsadm: command line
    "balsad.balsadm.cli.tree": "balsad.balsadm.commands",
    **_moved_into(
        "balsad.balsadm.cli",
        "balsad.balsadm.cli.diagnosis",
        "status doctor top top_screen top_view explain du check_disk space",
    ),
    **_moved_into(
        "balsad.balsadm.cli",
        "balsad.balsadm.cli.backup",
        "protect backups backup_place changes follow schedule snapshots",
    ),
    **_moved_into(
        "balsad.balsadm.cli", "balsad.balsadm.cli.repair", "recover recover_dispatch rebuild damaged_data restore"
    ),
    **_moved_into("balsad.balsadm.cli", "balsad.balsadm.cli.maintenance", "certs membership restart upgrade"),
    **_moved_into("balsad.balsadm.cli", "balsad.balsadm.cli.keys", "history rollback"),
    **_moved_into("balsad.balsadm.cli", "balsad.balsadm.cli.kubernetes", "k8s k8s_delete k8s_undo"),
    **_moved_into("balsad.balsadm.cli", "balsad.balsadm.cli.monitoring", "guard audit ui"),
    **_moved_into(
        "balsad.balsadm.cli", "balsad.balsadm.cli.setup", "demo clusters pods completion suggestions version"
    ),
    # balsadm: hosts
    **_moved_into("balsad.balsadm.hosts", "balsad.balsadm.hosts.model", "host installation installers release servers"),
    **_moved_into("balsad.balsadm.hosts", "balsad.balsadm.hosts.model", "settings config_file unit"),
    **_moved_into("balsad.balsadm.hosts", "balsad.balsadm.hosts.transport", "machine probe"),
    **_moved_into("balsad.balsadm.hosts", "balsad.balsadm.hosts.supervisors.systemd", "unit_settings unit_start"),
    **_moved_into("balsad.balsadm.hosts.pods", "balsad.balsadm.hosts.transport.pods", "helper member_pod"),
    "balsad.balsadm.hosts.commands": "balsad.balsadm.hosts.supervisors.commands",
    "balsad.balsadm.hosts.containers": "balsad.balsadm.hosts.supervisors.container",
    "balsad.balsadm.hosts.linux": "balsad.balsadm.hosts.detection",
    "balsad.balsadm.hosts.platform": "balsad.balsadm.hosts.detection",
    "balsad.balsadm.hosts.pod_settings": "balsad.balsadm.hosts.supervisors.static_pod.pod_settings",
    "balsad.balsadm.hosts.pods": "balsad.balsadm.hosts.supervisors.statefulset",
    "balsad.balsadm.hosts.pods.platform": "balsad.balsadm.hosts.transport.pods.exec",
    "balsad.balsadm.hosts.script_detection": "balsad.balsadm.hosts.host_script",
    "balsad.balsadm.hosts.static_pods": "balsad.balsadm.hosts.supervisors.static_pod.supervisor",
    "balsad.balsadm.hosts.supervisor": "balsad.balsadm.hosts.supervisors.interface",
    "balsad.balsadm.hosts.systemd": "balsad.balsadm.hosts.supervisors.systemd.supervisor",
    "balsad.balsadm.kubectl.shells": "balsad.balsadm.hosts.transport.connection",
    # balsadm: backup
    "balsad.balsadm.backup.timelines": "balsad.balsadm.backup.catalog",
    "balsad.balsadm.backup.target_options": "balsad.balsadm.backup.targets.options",
    "balsad.balsadm.backup.changes.store": "balsad.balsadm.backup.catalog.segment_store",
    "balsad.balsadm.backup.catalog.catalog": "balsad.balsadm.backup.catalog.model",
    "balsad.balsadm.backup.changes.verification": "balsad.balsadm.backup.verification.chains",
    **_moved_into("balsad.balsadm.backup", "balsad.balsadm.base", "ahead"),
    **_moved_into(
        "balsad.balsadm.backup",
        "balsad.balsadm.backup.formats",
        "checksummed packing snapshot_digest manifest damage guard_records generations metrics",
    ),
    **_moved_into("balsad.balsadm.backup.changes", "balsad.balsadm.backup.formats", "segment catching_up times"),
    **_moved_into("balsad.balsadm.backup.catalog", "balsad.balsadm.backup.formats", "timeline anchor observations"),
    **_moved_into("balsad.balsadm.backup", "balsad.balsadm.backup.catalog", "archive metadata_cache"),
    **_moved_into("balsad.balsadm.backup.changes", "balsad.balsadm.backup.catalog", "chain"),
    **_moved_into("balsad.balsadm.backup", "balsad.balsadm.backup.restore_points", "retention"),
    **_moved_into(
        "balsad.balsadm.backup.catalog",
        "balsad.balsadm.backup.restore_points",
        "resolver by_revision by_time users outcomes ranges recency",
    ),
    **_moved_into("balsad.balsadm.backup", "balsad.balsadm.backup.coordination", "claims"),
    **_moved_into("balsad.balsadm.backup.changes", "balsad.balsadm.backup.coordination", "leadership runner"),
    **_moved_into(
        "balsad.balsadm.backup", "balsad.balsadm.backup.members", "access member_http member_snapshot source"
    ),
    **_moved_into("balsad.balsadm.backup.changes", "balsad.balsadm.backup.members", "member continuity"),
    **_moved_into("balsad.balsadm.backup", "balsad.balsadm.backup.configuration", "settings spool policy target_setup"),
    **_moved_into("balsad.balsadm.backup.catalog", "balsad.balsadm.backup.configuration", "selection"),
    **_moved_into("balsad.balsadm.backup", "balsad.balsadm.backup.verification", "drill verify full_check pruning"),
    **_moved_into("balsad.balsadm.backup.changes", "balsad.balsadm.backup.verification", "restore lease_recovery"),
    **_moved_into("balsad.balsadm.backup", "balsad.balsadm.backup.full", "run"),
    **_moved_into("balsad.balsadm.backup.catalog", "balsad.balsadm.backup.full", "placement"),
    **_moved_into("balsad.balsadm.backup.catalog", "balsad.balsadm.backup.protection", "health"),
    "balsad.balsadm.backup.targets.folder": "balsad.balsadm.backup.targets.directory",
    "balsad.balsadm.cli.backup_settings": "balsad.balsadm.backup.settings",
    # balsadm: changes
    "balsad.balsadm.backup.changes.follower": "balsad.balsadm.backup.changes.archiver",
    "balsad.balsadm.backup.changes.keeper": "balsad.balsadm.backup.changes.scheduler",
    "balsad.balsadm.backup.changes.service": "balsad.balsadm.invocation.archiving",
    "balsad.balsadm.backup.changes.history": "balsad.balsadm.history.segments",
    "balsad.balsadm.backup.changes.moments": "balsad.balsadm.backup.timelines.resolver",
    "balsad.balsadm.backup.changes.turns": "balsad.balsadm.backup.changes.leadership",
    # balsadm: history
    "balsad.states": "balsad.balsadm.history",
    "balsad.balsadm.cli.past": "balsad.balsadm.cli.history",
    "balsad.balsadm.cli.past_rollback": "balsad.balsadm.cli.rollback",
    "balsad.balsadm.cli.past_when": "balsad.balsadm.history.points",
    "balsad.balsadm.cli.stored": "balsad.balsadm.history.sources",
    # balsadm: repair
    "balsad.balsadm.cli.setup.pods": "balsad.balsadm.invocation.pod_refusals",
    "balsad.balsadm.cli.diagnosis.space": "balsad.balsadm.invocation.space_advice",
    "balsad.balsadm.cli.repair.damaged_data": "balsad.balsadm.invocation.repairs.damaged_data",
    "balsad.balsadm.cli.repairs": "balsad.balsadm.operations.engine.runner",
    "balsad.balsadm.cli.recover_cluster": "balsad.balsadm.operations.recover.rebuild",
    "balsad.balsadm.operations.recover.living": "balsad.balsadm.operations.engine.cluster_client",
    # balsadm: survey
    **_moved_into("balsad.balsadm.doctor", "balsad.balsadm.survey", "evidence facts host_evidence obstacles"),
    **_moved_into("balsad.balsadm.doctor", "balsad.balsadm.survey", "conditions situations missing_members"),
    **_moved_into(
        "balsad.balsadm.doctor", "balsad.balsadm.survey.logs", "member_log log_ranking messages application_messages"
    ),
    "balsad.balsadm.doctor.survey": "balsad.balsadm.survey.cluster_survey",
    **_moved_into(
        "balsad.balsadm.operations.engine",
        "balsad.balsadm.survey.data",
        "histories positions kept_data kept_evidence sampled_writes lost_writes remote_db auth_and_leases",
    ),
    **_moved_into("balsad.balsadm.operations.engine", "balsad.balsadm.survey", "roster member_hosts cluster_client"),
    "balsad.balsadm.survey.member_search.roster_members": "balsad.balsadm.survey.member_search.roster",
    "balsad.balsadm.survey.member_search.roster_outsiders": "balsad.balsadm.survey.member_search.roster",
    "balsad.balsadm.survey.member_search.roster_unexamined": "balsad.balsadm.survey.member_search.roster",
    "balsad.balsadm.survey.member_search.roster_cluster": "balsad.balsadm.survey.member_search.roster_evidence",
    "balsad.balsadm.survey.member_search.roster_leads": "balsad.balsadm.survey.member_search.roster_search",
    "balsad.balsadm.survey.member_search.roster_hosts": "balsad.balsadm.survey.member_search.roster_search",
    "balsad.balsadm.survey.copies.current_source": "balsad.balsadm.survey.copies.current",
    "balsad.balsadm.survey.copies.file_selection": "balsad.balsadm.survey.copies.host_files",
    "balsad.balsadm.survey.copies.later_states": "balsad.balsadm.survey.copies.comparer",
    "balsad.balsadm.survey.copies.damaged_members": "balsad.balsadm.survey.copies.comparer",
    "balsad.balsadm.survey.write_loss.comparison_groups": "balsad.balsadm.survey.write_loss.lost_keys",
    "balsad.balsadm.survey.write_loss.compared_kept": "balsad.balsadm.survey.write_loss.lost_keys",
    "balsad.balsadm.survey.write_loss.loss_size": "balsad.balsadm.survey.write_loss.kept_data",
    "balsad.balsadm.survey.copies.model": "balsad.balsadm.survey.readings.copies",
    "balsad.balsadm.survey.copies.unrelated": "balsad.balsadm.survey.copies.relations",
    "balsad.balsadm.survey.copies.containment": "balsad.balsadm.survey.judgement",
    "balsad.balsadm.survey.facts": "balsad.balsadm.survey.readings.cluster",
    "balsad.balsadm.survey.evidence": "balsad.balsadm.survey.readings.host",
    "balsad.balsadm.survey.conditions": "balsad.balsadm.survey.table.member_condition",
    "balsad.balsadm.survey.host_evidence": "balsad.balsadm.survey.host_visits.examiner",
    "balsad.balsadm.survey.obstacles": "balsad.balsadm.survey.host_visits.obstacles",
    "balsad.balsadm.survey.cluster_client": "balsad.balsadm.cluster.cluster_client",
    "balsad.balsadm.survey.data": "balsad.balsadm.survey.member_files",
    **_moved_into(
        "balsad.balsadm.survey.data", "balsad.balsadm.survey.write_loss", "kept_data kept_evidence lost_writes"
    ),
    **_moved_into(
        "balsad.balsadm.survey",
        "balsad.balsadm.survey.member_search",
        "roster member_hosts configured missing_members rivals",
    ),
    **_moved_into("balsad.balsadm.operations.engine", "balsad.balsadm.base", "timing journal"),
    **_moved_into("balsad.balsadm.operations.engine", "balsad.balsadm.hosts", "installed_program"),
    **_renamed(
        "balsad.balsadm.operations.recover",
        "balsad.balsadm.operations",
        """
        cluster_plan:rebuild.plan first_member:rebuild.route root_access:rebuild.root_access
        succession:rebuild.succession rebuild:rebuild.planning.planner rebuild_request:rebuild.planning.request
        rebuild_layout:rebuild.planning.layout rebuild_hosts:rebuild.planning.old_hosts
        source_report:rebuild.planning.source_report outage_gate:rebuild.refusals.quorum
        old_cluster:rebuild.refusals.second_cluster search:rebuild.refusals.former_hosts
        distribution_procedure:rebuild.refusals.distributions survivors:rebuild.sources.survivor_logs
        kept_source:rebuild.sources.survivor survivor_patch:rebuild.sources.patched_survivor
        source_choice:rebuild.sources.copied_survivor source_conversion:rebuild.sources.file
        v2_data:rebuild.sources.v2_data old_leases:rebuild.sources.old_leases new_cluster:rebuild.steps.operation
        survivor_steps:rebuild.steps.final_data later_members:rebuild.steps.joining
        rebuild_resumption:rebuild.steps.resumption rebuild_goal:rebuild.result.goal
        rebuild_outcome:rebuild.result.outcome member_plan:replacement.plan member_selection:replacement.selection
        member_planner:replacement.planner replace_member:replacement.operation space_plan:space.plan
        defrag_space:space.disk free_space:space.operation new_data:member_data.archives
        db_metadata:member_data.db_metadata snapshot_export:member_data.snapshot_export
        control_planes:engine.control_planes partitions:engine.partitions member_exchange:engine.member_exchange
        cluster_startup:rebuild.steps.operation space_goal:space.plan survivor_copy:rebuild.sources.survivor
        """,
    ),
    # balsadm: doctor
    "balsad.balsadm.cli.health": "balsad.balsadm.doctor.health",
    # balsadm: guard
    "balsad.balsadm.cli.guard_actions": "balsad.balsadm.guard.actions",
    "balsad.balsadm.cli.guard_journal": "balsad.balsadm.guard.messages",
    "balsad.balsadm.cli.guard_look": "balsad.balsadm.guard.assessment",
    "balsad.balsadm.cli.guarding": "balsad.balsadm.guard.daemon",
    "balsad.balsadm.guard.forms": "balsad.balsadm.guard.formats",
    "balsad.balsadm.guard.memory": "balsad.balsadm.guard.state",
    "balsad.balsadm.guard.notices": "balsad.balsadm.guard.alerts",
    "balsad.balsadm.guard.sending": "balsad.balsadm.guard.channels",
    # balsadm: schedule
    "balsad.balsadm.cli.cron_job": "balsad.balsadm.backup.schedule.kubernetes",
    "balsad.balsadm.cli.protect_policy": "balsad.balsadm.backup.protection.draft",
    "balsad.balsadm.cli.recovery_sheet": "balsad.balsadm.backup.protection.sheet",
    "balsad.balsadm.cli.schedule_needs": "balsad.balsadm.backup.schedule.requirements",
    # balsadm: ui
    "balsad.balsadm.cli.ui_desk": "balsad.balsadm.ui.data_source",
}
"""Old path of a module or package -> new path."""

NAMES: dict[str, str] = {
    # base
    "balsad.base.tls.faults:load_mended_authorities": "load_repaired_cas",
    "balsad.base.tls.faults:load_mended_pair": "load_repaired_pair",
    # client
    # server
    "balsad.server.auth:AuthBackend": "balsad.server.storage:NamedBuckets",
    "balsad.server.peer.metrics:copy_peer_counts": "balsad.server.peer.transport:copy_peer_counts",
    "balsad.server.transport.task_set:Errands": "TaskSet",
    "balsad.server.transport.tls.peer:NAME_REFUSED": "balsad.base.tls.names:NAME_REFUSED",
    "balsad.server.transport.tls.peer:alternative_names": "balsad.base.tls.names:alternative_names",
    "balsad.server.transport.tls.peer:is_for_host": "balsad.base.tls.names:is_for_host",
    # balsadm
    "balsad.balsadm.invocation.context:Run": "Context",
    "balsad.balsadm.invocation.context:Aside": "SilentContext",
    "balsad.balsadm.cluster.members:Seen": "MemberStatus",
    "balsad.balsadm.cluster.members:Standing": "ClusterStatus",
    "balsad.balsadm.cluster.members:look": "probe_cluster",
    "balsad.balsadm.cluster.members:standing": "cluster_status",
    "balsad.balsadm.cluster.members:without_strangers": "without_foreign_endpoints",
    "balsad.balsadm.cluster.members:of_another": "foreign_member_error",
    "balsad.balsadm.cluster.members:alone": "single_endpoint",
    "balsad.balsadm.cluster.members:ask": "call_endpoint",
    "balsad.balsadm.cluster.members:at_once": "run_concurrently",
    "balsad.balsadm.base.times:seconds_of": "parse_duration",
    "balsad.balsadm.base.times:time_of": "parse_past_time",
    "balsad.balsadm.base.times:time_words": "format_local_time",
    # balsadm: backup
    # balsadm: changes
    "balsad.balsadm.backup.changes.archiver:Follower": "Archiver",
    "balsad.balsadm.backup.changes.archiver:Standing": "ArchiverStatus",
    "balsad.balsadm.backup.changes.archiver:runner_of": "load_runner",
    "balsad.balsadm.backup.changes.scheduler:Keeper": "Scheduler",
    # balsadm: history
    # balsadm: repair
    "balsad.balsadm.cluster.cluster_client:Living": "ClusterClient",
    # balsadm: doctor
    "balsad.balsadm.hosts.model.host:noted_host": "balsad.balsadm.hosts.detection:configured_host",
    "balsad.balsadm.hosts.model.host:configured_host": "balsad.balsadm.hosts.detection:configured_host",
    **{
        f"balsad.balsadm.hosts.{old}:{name}": f"balsad.balsadm.hosts.{new}:{name}"
        for old, new, names in (
            ("model.release", "programs", "release_of_program release_of_service release_of_process is_program_file"),
            ("transport.machine", "transport.ssh", "ssh_to"),
            ("supervisors.interface", "supervisors.shell", "ShellSupervisor"),
            ("detection", "transport.ssh", "without_prompts"),
        )
        for name in names.split()
    },
    "balsad.balsadm.doctor.health:look": "probe_facts",
    "balsad.balsadm.doctor.health:noted_members": "recorded_members",
    "balsad.balsadm.doctor.health:refuse_ended": "balsad.balsadm.doctor.repair_checks:refuse_expired_certificates",
    "balsad.balsadm.doctor.health:first_facts": "initial_facts",
    "balsad.balsadm.doctor.machine:look": "inspect_machine",
    "balsad.balsadm.survey.readings.cluster:AsideDir": "OldDataDir",
    # balsadm: guard
    "balsad.balsadm.guard.history:Pace": "Timings",
    "balsad.balsadm.cli.monitoring.guard:stay": "balsad.balsadm.guard.daemon:serve",
    "balsad.balsadm.cli.monitoring.guard:ways_of": "balsad.balsadm.guard.settings:load_channels",
    "balsad.balsadm.guard.alerts:Look": "CheckResult",
    "balsad.balsadm.guard.alerts:Notice": "Notification",
    "balsad.balsadm.guard.alerts:Notices": "AlertTracker",
    "balsad.balsadm.guard.alerts:OVER_AFTER_S": "RESOLVE_AFTER_S",
    "balsad.balsadm.guard.alerts:Trouble": "Alert",
    "balsad.balsadm.guard.channels:Way": "Channel",
    "balsad.balsadm.guard.formats:FORMS": "FORMATS",
    "balsad.balsadm.guard.formats:fill": "fill_template",
    "balsad.balsadm.guard.formats:refusal": "error_in_response",
    "balsad.balsadm.guard.formats:url_of": "signed_url",
    "balsad.balsadm.guard.journal:Act": "ActionRecord",
    "balsad.balsadm.guard.journal:Why": "Reason",
    "balsad.balsadm.guard.journal:after": "apply_entry",
    "balsad.balsadm.guard.rules:Settings": "Policy",
    "balsad.balsadm.guard.rules:hours_of": "parse_hours",
    "balsad.balsadm.guard.state:Memory": "AlertState",
    "balsad.balsadm.guard.state:Notes": "ActionState",
    # balsadm: schedule
    # balsadm: ui
    "balsad.balsadm.ui.data_source:VerbDesk": "ClusterDataSource",
    "balsad.balsadm.ui.listing:Pace": "ReadRate",
    "balsad.balsadm.ui.visit:Desk": "DataSource",
}
"""`module:old_name` -> the new name in that module, or `other_module:name`. Set when an old path is imported."""

NAMES_IN_PLACE: dict[str, dict[str, str]] = {
    f"balsad.balsadm.{module}": {old: f"balsad.balsadm.{new}" for old, new in names.items()}
    for module, names in {
        "backup.changes.gathering": {
            name: f"backup.formats.watch_response:{name}" for name in ("Response", "parse_response")
        },
        "backup.changes.standby": {
            name: f"backup.coordination.live_history:{name}" for name in ("is_elsewhere", "refuse_live_history")
        },
        "backup.protection.health": {
            name: f"backup.protection.periods:{name}" for name in ("range_fields", "range_note", "whole_seconds")
        },
        "cli.kubernetes.k8s_delete": {
            "without_foreign_finalizers": "operations.k8s_objects:without_foreign_finalizers"
        },
        "cli.operation": {"refuse_for_pods": "invocation.launcher:refuse_for_pods"},
        "doctor.checks.members": {
            name: f"doctor.checks.urls:{name}"
            for name in ("url_scheme", "peer_url", "client_url_shared", "name_mismatch")
        },
        "doctor.health": {
            name: f"doctor.repair_checks:{name}"
            for name in ("refuse_expired_certificates", "refuse_different_keys", "report_hidden", "report_removed_pods")
        },
        "guard.history": {"Facts": "guard.history:ClusterView"},
        "guard.rules": {"Situation": "guard.rules:RuleInputs"},
        "survey.member_files.histories": {"Verdict": "survey.member_files.histories:Match"},
        "hosts.files": {"Hunk": "hosts.model.file_change:Hunk"},
        "invocation.archiving": {"FULL_BACKUP_INTERVAL": "backup.configuration.settings:FULL_BACKUP_INTERVAL"},
        "survey.write_loss.lost_writes": {
            "Kept": "survey.write_loss.kept_data:Kept",
            "KeptLog": "survey.write_loss.kept_log:KeptLog",
            "SnapshotMark": "survey.write_loss.snapshot_mark:SnapshotMark",
        },
        "survey.write_loss.kept_data": {
            "KeptLog": "survey.write_loss.kept_log:KeptLog",
            "KeptSnapshot": "survey.write_loss.kept_snapshot:KeptSnapshot",
            "KeptCluster": "survey.write_loss.kept_cluster:KeptCluster",
            **{
                name: f"survey.write_loss.snapshot_mark:{name}"
                for name in ("SnapshotMark", "compare_auth", "compare_leases")
            },
        },
        "operations.member_data.archives": {
            name: f"operations.member_data.db_metadata:{name}"
            for name in (
                "membership_in",
                "members_and_zombies",
                "storage_version",
                "cluster_series",
                "known_series",
                "revision_of",
            )
        },
        "survey.member_files.positions": {
            "has_same_history": "survey.member_files.histories:may_share_history",
            "covers_every_quorum": "survey.member_files.histories:covers_every_quorum",
            "REVISIONS_AHEAD": "survey.readings.copies:REVISIONS_AHEAD",
        },
        "operations.membership.installation": {
            "UNIT_DIRECTORY": "hosts.supervisors.systemd.unit_settings:UNIT_DIRECTORY"
        },
        "operations.replacement.operation": {
            "find_member": "operations.replacement.selection:find_member",
            "reinstall_commands": "operations.replacement.plan:reinstall_commands",
        },
        "operations.rebuild.sources.survivor_logs": {
            "read_survivor": "survey.member_files.positions:read_log_end",
            "choose": "operations.rebuild.sources.survivor_logs:choose_survivor",
            "db_of": "operations.rebuild.sources.survivor_logs:apply_whole_log",
        },
    }.items()
}
"""A module that still has its released path -> old name -> `module:name`. Resolved on first use."""


def current_path(name: str) -> str:
    """The path that a module has today."""
    prefix = name
    while prefix:
        if prefix in MODULES:
            return current_path(MODULES[prefix] + name[len(prefix) :])
        prefix = prefix.rpartition(".")[0]
    return name


class _AliasImporter:
    """Finder and loader of old paths. It precedes the path finder, which would load a second copy of a submodule."""

    def find_spec(self, name: str, path: Sequence[str] | None = None, target: object = None) -> ModuleSpec | None:
        if name in NAMES_IN_PLACE:
            spec = PathFinder.find_spec(name, path)
            if spec is not None:
                spec.loader = _OldNamesLoader(spec.loader)  # type: ignore[assignment]
            return spec
        if not name.startswith("balsad.") or current_path(name) == name:
            return None
        from importlib.util import find_spec

        real = find_spec(current_path(name))
        if real is None:
            return None
        spec = ModuleSpec(name, self, origin=real.origin)  # type: ignore[arg-type]
        spec.submodule_search_locations = real.submodule_search_locations
        return spec

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, placeholder: ModuleType) -> None:
        old_path = placeholder.__name__
        module = sys.modules[old_path] = import_module(current_path(old_path))
        _set_old_names(module.__name__)
        # Importing a submodule binds its name in the package, which would replace a function of the same name
        # (`balsad.config.load`). A module that is already in sys.modules is not bound again.
        for name, value in list(vars(module).items()):
            submodule = sys.modules.get(current_path(f"{old_path}.{name}"))
            if submodule is not None and callable(value):
                sys.modules[f"{old_path}.{name}"] = submodule

    def get_code(self, name: str) -> CodeType | None:
        """For `python -m OLD.PATH`: a running guard of an earlier release starts its child processes that way."""
        from importlib.util import find_spec

        real = find_spec(current_path(name))
        return real.loader.get_code(real.name)  # type: ignore[union-attr,no-any-return]

    def get_data(self, path: str) -> bytes:
        """For `pkgutil.get_data` with an old path."""
        with open(path, "rb") as file:
            return file.read()


class _OldNamesLoader:
    """Wraps the loader of a module in `NAMES_IN_PLACE`, to give the module a `__getattr__`."""

    def __init__(self, loader: Any) -> None:
        self._loader = loader

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: ModuleType) -> None:
        def resolve(name: str) -> Any:
            source, _, new_name = NAMES_IN_PLACE[module.__name__].get(name, "").partition(":")
            if not source:
                raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
            return getattr(import_module(source), new_name)

        self._loader.exec_module(module)
        vars(module)["__getattr__"] = resolve


def _set_old_names(path: str) -> None:
    """Define the old names of a module, and of a package's own modules, which `from PACKAGE import MODULE` reaches."""
    for old, new in NAMES.items():
        owner, _, old_name = old.partition(":")
        if path in (owner, owner.rpartition(".")[0]):
            source, _, new_name = new.rpartition(":")
            value = getattr(import_module(source or owner), new_name)
            setattr(import_module(owner), old_name, value)
            if vars(sys.modules[path]).get(new_name) is value:  # The package exports it.
                setattr(sys.modules[path], old_name, value)


def accept_old_keywords(cls: type[Any], **new_names: str) -> None:
    """Let the constructor of `cls` also take its arguments by their former names, which are the keys of `new_names`."""
    initialize: Callable[..., None] = cls.__init__

    def translate(self: object, **arguments: object) -> None:
        initialize(self, **{new_names.get(name, name): value for name, value in arguments.items()})

    cls.__init__ = translate


def install() -> None:
    sys.meta_path.insert(0, _AliasImporter())
