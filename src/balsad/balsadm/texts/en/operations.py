"""Texts of the runner that all operations use."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "next.first": "Next: {command}",
    "next.other": "Or: {command}",
    "next.retry": "When this is resolved, run: {command}",
    "flag.observe": "How long the first changed member must keep running before the next is changed (default: 45s; 0: skip)",
    "flag.recover resume.timeout": "How long each remaining member may take to become healthy",
    "flag.recover resume.yes": "Accepted for scripts; resuming needs no confirmation",
    "help.recover abandon": "Give up an interrupted operation: release its locks and show what is half done",
    "example.recover abandon": "balsadm recover abandon --dry-run",
    "step.abandon": "abandon {id} and release its locks; nothing is undone or deleted",
    "abandon.done": "Done: {step}",
    "abandon.begun": "Half done: {step}",
    "abandon.pending": "Not begun: {step}",
    "abandon.closed": "Abandoned {id}. Its journal and snapshots remain in {path}, and old files and data remain on the hosts.",
    "finding.abandons-operation": "This command abandons the interrupted operation {about}, which can then no longer be resumed.",
    "operation.unverified": "All steps were run, but the final checks failed.",
    "roll.observing": "Observing {member} for {seconds} s (--observe).",
    "restart.revived": "Started and verified: {members}.",
    "restart.settings-checked": "Checked in the arguments, environment or config file of each running process: {names}. The effect was not tested.",
    "rebuild.gone-majority": "Keep etcd stopped on the hosts of {members} if they return: together they would serve as a second cluster.",
    "problem.timing-variable": "Invalid item `{text}` in BALSAD_TIMING: expected NAME=SECONDS. Names: {known}",
    "problem.cluster-locked": "Another balsadm operation holds the lock of this cluster. Wait until it has finished.",
    "problem.plan-changed": "The cluster or its hosts changed after the plan was shown. Nothing was changed. Run the command again to see the new plan.",
    "problem.operation-overtaken": "The locks of {repair} were taken over or removed after it was interrupted, so its plan may be outdated. Nothing was changed. Give it up: balsadm recover abandon",
    "problem.member-crashed": "The process of {member} ended {seconds} s after the member had become healthy. Check its log on its host, and run `balsadm doctor`.",
    "problem.members-unexpected": "The member list has the peer URLs {found}, but should have {expected}. See balsadm doctor",
    "problem.member-unhealthy-after": "{member} should be healthy, but is not ({state}). See balsadm doctor",
    "problem.old-cluster-serves": "The old cluster has a quorum at {endpoint}, although {members} were declared gone. Two clusters must not accept writes: stop etcd on those hosts, or keep the old cluster. See balsadm doctor",
    "problem.alarm-remains": "A CORRUPT alarm is active, so the cluster refuses writes. See balsadm doctor",
    "problem.almost-full": "{member} uses {size} of its quota of {quota}, so the cluster may soon refuse writes. Delete keys or raise the quota.",
    "finding.quota-unobserved": "A write was committed, but {about} does not report its quota, so the space that is left was not checked.",
    "problem.peer-port-closed": "{host} cannot connect to {url}, the peer URL of {member}, so the cluster would tolerate fewer failures than it seems to. Open that port in the firewall.",
    "finding.peer-port-unobserved": "The peer URL of {member}, {url}, could not be checked from {host}, which cannot connect to its own member's peer URL either. It may be outside the members' network, or lack both bash and nc.",
    "problem.restart-without-data": "{member} has lost its data, so it must not be started. Nothing was changed. Replace it: balsadm recover member {member}",
}
