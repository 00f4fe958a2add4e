"""English: the reports of `recover` and `restore`."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "flag.verbose": "Also show the evidence: revisions, IDs, all copies, all keys and step times",
    "cluster.unnamed": "the cluster",
    "plan.dry-run": "Nothing was changed. To run this plan, repeat the command without --dry-run.",
    "next.agree": "If you accept this plan and its cost:",
    "next.recover resume": "To finish the operation, once nothing prevents it:",
    "next.recover abandon": "If the operation cannot or should not finish, give it up:",
    "repair.recover member": "Give {member} the data of the other members:",
    "repair.recover space": "Free space in the database:",
    "repair.certs renew": "Renew the certificates:",
    "repair.member remove": "Remove {member} from the cluster:",
    "repair.member add": "Install {member} on {host}:",
    "repair.member move": "Move {member} to {address}:",
    "rebuild.from-member": "Rebuild the cluster from the data of {member}:",
    "salvage.plan": "Rebuild the cluster from what can be salvaged of the data of {member}:",
    "salvage.more": "  and {count} more; -w json lists all",
    "rebuild.revision": "Revisions continue from {revision}.",
    "rebuild.aside": "Any old data is in {aside:and} on each host.",
    "diagnosis.logs": "  {members:and} {members:logs|log}: {line}",
    "diagnosis.states": "  State of {members:and}: {state}",
    "diagnosis.log-of": "  To read the log of {member}:",
    "situation.writes-elsewhere.back": "If the cluster was restored or emptied by mistake, go back to {first}:",
    "otherwise.writes-elsewhere.back": "If that was intended, keep the cluster as it is: {command}",
}
