"""Members that do not start, that keep dying, or that have never formed a cluster."""

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "setting.in-file": "{path}, line {line} ({key})",
    "setting.in-supervisor": "{source} ({key})",
    "evidence.exited.setting": "{about:Its|Their} last run ended with an error ({reason}). That is set in {places}.",
    "problem.config-file-missing": "{service} starts etcd with the config file {path}, which does not exist. Restore it, or correct --config-file. ¶To see it: {command}",
    "problem.config-file-unparsable": "etcd's config file {path} is not valid YAML. Correct line {line} ({reason}). ¶To see it: {command}",
    "problem.parent-denied": "On {host}, etcd's user, {user}, may not enter {path}, so it cannot reach its files below that directory. ¶To allow it: {command}",
    "problem.file-denied": "On {host}, etcd's user, {user}, may not read {path}. ¶To allow it: {command}",
    "situation.unformed": "If this is a new cluster, nothing is lost. It forms once a majority runs. ¶Start {members:and}:",
    "situation.unformed.error": "If this is a new cluster, nothing is lost. ¶Correct that error, and start the members:",
    "situation.unformed.existing": "If this is a new cluster, nothing is lost. It cannot form while initial-cluster-state is `existing`. ¶Set that to `new` for {members:and} in {places}, and start the members:",
    "situation.unformed.differ": "If this is a new cluster, nothing is lost. It cannot form, because {name} differs between the members. ¶Make it the same on each host, in {places}, and then run:",
    "situation.unformed.outdated": "If this is a new cluster, nothing is lost. The members were first started with different lists or tokens, and have stored them. ¶Stop them, move their `member` directories aside, which have no key, and start them:",
    "situation.unformed.rejected": "If this is a new cluster, nothing is lost. It cannot form, because the members reject each other's peer certificates. ¶Check them:",
    "situation.unformed.apart": "If this is a new cluster, nothing is lost. The members run, but cannot connect to each other. ¶Test each peer URL from the other hosts:",
    "otherwise.unformed": "If it has had data, start nothing. Mount its disk, or restore a snapshot: {command}",
    "recover.empty-start": "If this is a new cluster, nothing is lost. Start its members: {command}",
    "situation.persists.setting": "The error remains. Correct that setting, or the file that it names, for {members:and}. ¶Then run:",
    "recover.serves.restarting": "{name} serves requests, but not reliably.",
    "situation.restarting": "{members:and} {members:has|have} died at least twice within an hour. The last time it logged no reason, as after SIGKILL or an OOM kill. ¶Look for an OOM kill with `dmesg` on its host, and read its log:",
    "situation.restarting.out-of-memory": "{members:and} {members:has|have} died at least twice within an hour. The last cause was an OOM kill. Raise its memory limit, or add memory. ¶To read its log:",
    "situation.restarting.fatal": "{members:and} {members:has|have} died at least twice within an hour. Its last error was: {line}. ¶To read its log:",
    "situation.restarting.signal": "{members:and} {members:has|have} died at least twice within an hour. Another program has stopped it with a signal, such as a timer or a watchdog. ¶To read its log:",
    "situation.restarting.probe": "{members:and} {members:has|have} died at least twice within an hour. It was stopped with a signal, as the kubelet does after a failed liveness probe. Check that probe, and that the kubelet and the container runtime use the same cgroup driver. ¶To read its log:",
    "situation.restarting.start-pending": "The unit of {members:and} never finishes starting, so systemd kills etcd at each start timeout. Give the unit Type=notify, and start etcd directly or with `exec`, or else add NotifyAccess=all. Then run `systemctl daemon-reload`. ¶To read its log:",
    "otherwise.restarting": "Once the cause is corrected: {command}",
}
