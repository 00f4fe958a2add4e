"""What an unattended command needs from the operator's session: environment variables and credentials.

A timer has no terminal, no SSH agent and none of the operator's variables.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from balsad.balsadm.backup.targets.objects import INSTANCE
from balsad.balsadm.config.cluster_file import SYSTEM_FILE, KnownCluster

GOOGLE_CREDENTIALS: Final = "GOOGLE_APPLICATION_CREDENTIALS"
AWS_CREDENTIALS: Final = "AWS_SHARED_CREDENTIALS_FILE"
CA_FILE: Final = "SSL_CERT_FILE"
CA_DIRECTORY: Final = "SSL_CERT_DIR"
_OBJECT_STORES: Final[Mapping[str, Mapping[str, str]]] = {
    "s3": {
        "AWS_REGION": "region",
        "AWS_DEFAULT_REGION": "region",
        "AWS_ENDPOINT_URL_S3": "endpoint",
        "AWS_ENDPOINT_URL": "endpoint",
    },
    "gs": {},
    "az": {"AZURE_STORAGE_ACCOUNT_NAME": "account"},
}
"""The variables that each kind of store reads, in order, with the setting that overrides each."""
_PROXIES: Final = ("HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "NO_PROXY", "no_proxy")
_S3_KEYS: Final = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")
_PASSWORD_OR_QUERY: Final = re.compile(r"^\w+://([^/@]*:[^/]*@|.*\?.*=)")


class Unavailable(StrEnum):
    """What an unattended command cannot have. Each has the text `schedule.lacks-VALUE`."""

    SESSION_TOKEN = "session"
    SSH_AGENT = "agent"
    PASSWORD = "password"


@dataclass(frozen=True, slots=True)
class Requirements:
    variables: Mapping[str, str]
    secrets: Mapping[str, str]
    """Variables that must stay out of unit files, command lines and pod specs."""
    unavailable: tuple[Unavailable, ...]


def has_credentials(url: str) -> bool:
    """Whether a URL has a password or query parameters, such as a token."""
    return bool(_PASSWORD_OR_QUERY.match(url))


def find_requirements(
    cluster: KnownCluster, stores: Sequence[Mapping[str, Any]], environ: Mapping[str, str], *, calls_webhooks: bool
) -> Requirements:
    """`stores` are the settings of each target."""
    names: list[str] = []
    paths = ["BALSAD_CONFIG", "BALSAD_STATE_DIR"]
    needs_home = needs_agent = False
    for store in stores:
        scheme = scheme_of(store)
        names += [name for name, setting in _OBJECT_STORES.get(scheme, {}).items() if not store.get(setting)]
        if scheme == "gs" and not store.get("service-account"):
            paths.append(GOOGLE_CREDENTIALS)
        if scheme == "s3" and store.get("profile"):
            paths.append(AWS_CREDENTIALS)
        needs_home |= scheme == "sftp" or bool(store.get("profile"))
        needs_agent |= scheme == "sftp" and not store.get("ssh-key")
    if calls_webhooks or any(scheme_of(store) in _OBJECT_STORES for store in stores):
        names += [*_PROXIES, CA_DIRECTORY]
        paths.append(CA_FILE)
    kubernetes = cluster.settings.get("kubernetes", {})
    if kubernetes:
        names.append("PATH")  # for kubectl and its login plugins
    is_user_file = not environ.get("BALSAD_CONFIG") and cluster.path != SYSTEM_FILE
    if is_user_file:
        paths.append("XDG_CONFIG_HOME")
    if is_user_file or kubernetes or needs_home:
        paths.append("HOME")

    variables = {name: os.path.abspath(environ[name]) for name in paths if environ.get(name)}
    secrets = {name: environ[name] for store in stores for name in credential_variables(store) if environ.get(name)}
    for name in names:
        value = environ.get(name, "")
        # A proxy is often written without a scheme, and its user name may be a token.
        if "@" in value or has_credentials(value):
            secrets[name] = value
        elif value:
            variables[name] = value

    unavailable = []
    if "AWS_SESSION_TOKEN" in secrets:
        unavailable.append(Unavailable.SESSION_TOKEN)
    if needs_agent and environ.get("SSH_AUTH_SOCK"):
        unavailable.append(Unavailable.SSH_AGENT)
    has_password = ":" in cluster.text("user") or cluster.text("password-file") or "password" in kubernetes
    if cluster.text("user") and not has_password:
        unavailable.append(Unavailable.PASSWORD)
    return Requirements(variables, secrets, tuple(unavailable))


def scheme_of(store: Mapping[str, Any]) -> str:
    """Empty for a directory."""
    scheme, separator, _ = str(store.get("target", "")).partition("://")
    return scheme.lower() if separator and scheme != "file" else ""


def address_in(environ: Mapping[str, str], store: Mapping[str, Any]) -> dict[str, str]:
    """The settings that a store lacks, and that `open_target` would take from variables."""
    variables = reversed(list(_OBJECT_STORES.get(scheme_of(store), {}).items()))
    return {setting: environ[name] for name, setting in variables if environ.get(name) and not store.get(setting)}


def credential_variables(settings: Mapping[str, Any]) -> tuple[str, ...]:
    """The variables from which `open_target` would take credentials."""
    scheme = scheme_of(settings)
    if settings.get("credentials") == INSTANCE:
        return ()
    if scheme == "s3" and not settings.get("access-key-id") and not settings.get("profile"):
        return _S3_KEYS
    if scheme == "az" and not settings.get("account-key-file"):
        return ("AZURE_STORAGE_ACCOUNT_KEY",)
    return ()
