"""What an unattended command needs from the operator's session: environment variables and credentials.

A timer has no terminal, no SSH agent and none of the operator's variables.

A *store* is the table of settings of one backup target. Its *kind*, such as S3 or SFTP (config/target_kinds.py), lists
the settings that it has, and for each the environment variables that supply it if the table does not.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from balsad.balsadm.base.redaction import has_credentials
from balsad.balsadm.config.cluster_file import SYSTEM_FILE, KnownCluster
from balsad.balsadm.config.target_kinds import Value, kind_of_store

CA_FILE: Final = "SSL_CERT_FILE"
CA_DIRECTORY: Final = "SSL_CERT_DIR"
_PROXIES: Final = ("HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "NO_PROXY", "no_proxy")


class Unavailable(StrEnum):
    """What an unattended command cannot have. Each has the text `schedule.lacks-VALUE`."""

    SESSION_TOKEN = "session"
    SSH_AGENT = "agent"
    PASSWORD = "password"


@dataclass(frozen=True, slots=True)
class Requirements:
    variables: Mapping[str, str]
    """Variables that the job needs, and that may be written into its unit."""
    secrets: Mapping[str, str]
    """Variables that must stay out of unit files, command lines and pod specs."""
    unavailable: tuple[Unavailable, ...]
    """What this session uses but the job cannot get. The operator is warned about each."""


def find_requirements(
    cluster: KnownCluster, stores: Sequence[Mapping[str, Any]], environ: Mapping[str, str], *, calls_webhooks: bool
) -> Requirements:
    """Select the variables of `environ` that a job needs. `stores` are the settings of each target."""
    # First collect the names of the variables. Those in `path_variables` hold paths, which are made absolute.
    value_variables: list[str] = []
    path_variables = ["BALSAD_CONFIG", "BALSAD_STATE_DIR"]
    needs_home = needs_agent = False
    for store in stores:
        kind = kind_of_store(store)
        # An address setting, such as an endpoint, that the store lacks comes from the environment.
        for setting in kind.named(Value.ADDRESS):
            if not store.get(setting.name):
                value_variables += setting.variables
        # A variable that names a file of credentials is a path. Those that hold credentials become `secrets` below.
        for setting in kind.credentials_from_environment(store):
            if setting.value is Value.FILE:
                path_variables.append(setting.variables[0])
        # Some settings refer to a file in the home directory, whose place a variable can override.
        login_files = [file.variable for file in kind.login_files if store.get(file.setting)]
        path_variables += login_files
        # `kind.ssh_key` is set for a target behind ssh, and names the setting of its key file.
        needs_home |= bool(kind.ssh_key or login_files)
        needs_agent |= bool(kind.ssh_key) and not store.get(kind.ssh_key)
    if calls_webhooks or any(kind_of_store(store).is_object_store for store in stores):
        value_variables += [*_PROXIES, CA_DIRECTORY]
        path_variables.append(CA_FILE)
    kubernetes = cluster.settings.get("kubernetes", {})
    if kubernetes:
        value_variables.append("PATH")  # for kubectl and its login plugins
    # The job must find the cluster file too, if that is in the user's configuration directory.
    is_user_file = not environ.get("BALSAD_CONFIG") and cluster.path != SYSTEM_FILE
    if is_user_file:
        path_variables.append("XDG_CONFIG_HOME")
    if is_user_file or kubernetes or needs_home:
        path_variables.append("HOME")

    variables = {name: os.path.abspath(environ[name]) for name in path_variables if environ.get(name)}
    secrets = {name: environ[name] for store in stores for name in credential_variables(store) if environ.get(name)}
    # Then read the values. One that may include a login is a secret.
    for name in value_variables:
        value = environ.get(name, "")
        # A proxy is often written without a scheme, and its user name may be a token.
        if "@" in value or has_credentials(value):
            secrets[name] = value
        elif value:
            variables[name] = value

    unavailable = []
    # A session token marks the credentials as temporary, so they will expire.
    if any(kind_of_store(store).token_variable in secrets for store in stores):
        unavailable.append(Unavailable.SESSION_TOKEN)
    if needs_agent and environ.get("SSH_AUTH_SOCK"):
        unavailable.append(Unavailable.SSH_AGENT)
    # A job cannot prompt, so an etcd user needs a stored password: as USER:PASSWORD, in a file, or under `kubernetes`.
    has_password = ":" in cluster.text("user") or cluster.text("password-file") or "password" in kubernetes
    if cluster.text("user") and not has_password:
        unavailable.append(Unavailable.PASSWORD)
    return Requirements(variables, secrets, tuple(unavailable))


def credential_variables(store: Mapping[str, Any]) -> tuple[str, ...]:
    """The variables from which `open_target` would take secrets."""
    kind = kind_of_store(store)
    names = [
        setting.variables[0] for setting in kind.credentials_from_environment(store) if setting.value is not Value.FILE
    ]
    return (*names, kind.token_variable) if names and kind.token_variable else tuple(names)
