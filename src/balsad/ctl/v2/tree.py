"""The commands of etcdctl's v2 mode and their flags, in the format of `command_text`; `=` is a whole line of usage.

Source: etcd etcdctl/ctlv2/ctl.go and the commands below it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from balsad.ctl.command_text import blocks, columns
from balsad.ctl.v2.app import Command
from balsad.ctl.v2.flags import BOOL, INT, Flag

_GLOBAL_FLAGS: Final = """
--debug  output cURL commands which can be used to reproduce the request
--no-sync  don't synchronize cluster information before sending request
--output, -o string=simple  output response in the given format (`simple`, `extended` or `json`)
--discovery-srv, -D string  domain name to query for SRV records describing cluster endpoints
--insecure-discovery  accept insecure SRV records describing cluster endpoints
--peers, -C string  DEPRECATED - "--endpoints" should be used instead
--endpoint string  DEPRECATED - "--endpoints" should be used instead
--endpoints string  a comma-delimited list of machine addresses in the cluster (default: "http://127.0.0.1:2379,http://127.0.0.1:4001")
--cert-file string  identify HTTPS client using this SSL certificate file
--key-file string  identify HTTPS client using this SSL key file
--ca-file string  verify certificates of HTTPS-enabled servers using this CA bundle
--username, -u string  provide username[:password] and prompt if password is not supplied.
--timeout duration=2s  connection timeout per request
--total-timeout duration=5s  timeout for the command execution (except watch)
"""

_TREE: Final = """
backup  --data-dir=... --backup-dir={output}  offline:back_up
  = [deprecated] offline backup an etcd directory.
  | Performs an offline backup of etcd directory.
  |
  | Moved to `./etcdutl backup` and going to be decomissioned in v3.5
  |
  | The recommended (online) backup command is: `./etcdctl snapshot save ...`.
  |
  |
  --data-dir string  Path to the etcd data dir
  --wal-dir string  Path to the etcd wal dir
  --backup-dir string  Path to the backup dir
  --backup-wal-dir string  Path to the backup wal dir
  --with-v3  Backup v3 backend data
cluster-health  check the health of the etcd cluster  health:cluster_health
  --forever, -f  forever check the health every 10 second until CTRL+C
mk <key> <value>  make a new key with a given value  keys:make
  --in-order  create in-order key under directory <key>
  --ttl int  key time-to-live in seconds
mkdir <key>  make a new directory  keys:make_dir
  --ttl int  key time-to-live in seconds
rm <key>  remove a key or a directory  keys:remove
  --dir  removes the key if it is an empty directory or a key-value pair
  --recursive, -r  removes the key and all child keys(if it is a directory)
  --with-value string  previous value
  --with-index int  previous index
rmdir <key>  removes the key if it is an empty directory or a key-value pair  keys:remove_dir
get <key>  retrieve the value of a key  keys:get
  --sort  returns result in sorted order
  --quorum, -q  require quorum for get request
ls [key]  retrieve a directory  keys:list_dir
  --sort  returns result in sorted order
  --recursive, -r  returns all key names recursively for the given path
  -p  append slash (/) to directories
  --quorum, -q  require quorum for get request
set <key> <value>  set the value of a key  keys:set_key
  | Set sets the value of a key.
  |
  |    When <value> begins with '-', <value> is interpreted as a flag.
  |    Insert '--' for workaround:
  |
  |    $ set -- <key> <value>
  --ttl int  key time-to-live in seconds
  --swap-with-value string  previous value
  --swap-with-index int  previous index
setdir <key>  create a new directory or update an existing directory TTL  keys:set_dir
  --ttl int  key time-to-live in seconds
update <key> <value>  update an existing key with a given value  keys:update
  --ttl int  key time-to-live in seconds
updatedir <key> <value>  update an existing directory  keys:update_dir
  --ttl int  key time-to-live in seconds
watch <key>  watch a key for changes  watch:watch
  --forever, -f  forever watch a key until CTRL+C
  --after-index int  watch after the given index
  --recursive, -r  returns all values for key and child keys
exec-watch <key> <command> [args...]  watch a key for changes and exec an executable  watch:exec_watch
  --after-index int  watch after the given index
  --recursive, -r  watch all values for key and child keys
member  member add, remove and list subcommands
  list  enumerate existing cluster members  members:list_all
  add <name> <peerURL>  add a new member to the etcd cluster  members:add
  remove <memberID>  remove an existing member from the etcd cluster  members:remove
  update <memberID> <peerURLs>  update an existing member in the etcd cluster  members:update
user  user add, grant and revoke subcommands
  add <user>  add a new user for the etcd cluster  users:add
  get <user>  get details for a user  users:get
  list <user>  list all current users  users:list_all
  remove <user>  remove a user for the etcd cluster  users:remove
  grant <user>  grant roles to an etcd user  users:grant
    --roles strings  List of roles to grant or revoke
  revoke <user>  revoke roles for an etcd user  users:revoke
    --roles strings  List of roles to grant or revoke
  passwd <user>  change password for a user  users:change_password
role  role add, grant and revoke subcommands
  add <role>  add a new role for the etcd cluster  roles:add
    = etcdctl role add <role>\x20
  get <role>  get details for a role  roles:get
  list  list all roles  roles:list_all
  remove <role>  remove a role from the etcd cluster  roles:remove
  grant <role>  grant path matches to an etcd role  roles:grant
    --path string  Path granted for the role to access
    --read  Grant read-only access
    --write  Grant write-only access
    --readwrite, --rw  Grant read-write access
  revoke <role>  revoke path matches for an etcd role  roles:revoke
    --path string  Path revoked for the role to access
    --read  Revoke read access
    --write  Revoke write access
    --readwrite, --rw  Revoke read-write access
auth  overall auth controls
  enable  enable auth access controls  users:enable_auth
  disable  disable auth access controls  users:disable_auth
"""


def _commands(lines: Iterable[str]) -> tuple[Command, ...]:
    return tuple(_command(head, below) for head, below in blocks(lines))


def _command(head: str, below: list[str]) -> Command:
    """Parse a command from its first line and the lines below it. One without a function is a group."""
    use, usage, *function = columns(head)
    name, _, arguments = use.partition(" ")
    if not function:
        return Command(name, usage, commands=_commands(below))
    return Command(
        name,
        usage,
        function[0],
        arguments or " ",
        usage_text=next((line[2:] for line in below if line.startswith("=")), ""),
        description="\n".join(line[2:] for line in below if line.startswith("|")),
        flags=_flags(below),
    )


def _flags(lines: Iterable[str]) -> tuple[Flag, ...]:
    return tuple(_flag(line) for line in lines if line.startswith("-"))


def _flag(line: str) -> Flag:
    """Parse a line such as `--output, -o string=simple  usage`. A flag without a type is boolean."""
    names, usage = columns(line)
    names, _, default = names.partition("=")
    words = names.replace(",", "").split()
    kind = BOOL if words[-1].startswith("-") else words.pop()
    return Flag(tuple(word.lstrip("-") for word in words), usage, kind, default or ("0" if kind == INT else ""))


GLOBAL_FLAGS: Final = _flags(_GLOBAL_FLAGS.splitlines())
COMMANDS: Final = _commands(_TREE.splitlines())
