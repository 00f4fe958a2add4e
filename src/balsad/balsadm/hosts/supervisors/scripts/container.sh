# shellcheck shell=sh disable=SC2086,SC2089,SC2090
# Asks docker and podman. The command of a runtime may have several words.

# RUNTIME... Prints a line of JSON for each container, with only etcd's variables, because others may hold secrets.
describe_containers() {
    format='{"id":{{json .ID}},"name":{{json .Name}},"path":{{json .Path}},"args":{{json .Args}},'
    format=$format'"mounts":{{json .Mounts}},"directory":{{json .Config.WorkingDir}},"user":{{json .Config.User}},'
    format=$format'"labels":{{json .Config.Labels}},"is_temporary":{{json .HostConfig.AutoRemove}},'
    format=$format'"status":{{json .State.Status}},"code":{{json .State.ExitCode}},"image":{{json .Config.Image}},'
    format=$format'"env":[{{range .Config.Env}}{{if eq (index (split . "_") 0) "ETCD"}}{{json .}},{{end}}{{end}}""]}'
    for runtime; do
        ids=$(timeout 10 "$runtime" ps -aq) && test -n "$ids" && echo "$runtime" &&
            "$runtime" inspect --format "$format" $ids
    done 2> /dev/null
    true
}

# RUNTIME NAME
container_state() { $1 inspect --format '{{.State.Status}} {{.State.ExitCode}}' "$2"; }

# RUNTIME NAME LINES
container_log() { $1 logs --tail "$3" "$2" 2>&1; }

# RUNTIME NAME
container_restarts() { $1 inspect --format '{{.RestartCount}}' "$2"; }

# RUNTIME NAME SECONDS PATTERN
container_events() { $1 logs --since "$3s" "$2" 2>&1 | grep -a -E "$4" | tail -n 1000; }
