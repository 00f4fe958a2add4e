"""What an unattended command needs from the operator's session: environment variables and credentials.

A timer has no terminal, no SSH agent and none of the operator's variables.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from balsad.balsadm.backup.targets.objects import INSTANCE
from balsad.balsadm.config.cluster_file import SYSTEM_FILE, KnownCluster

GOOGLE_CREDENTIALS: Final = "GOOGLE_APPLICATION_CREDENTIALS"
AWS_CREDENTIALS: Final = "AWS_SHARED_CREDENTIALS_FILE"
CA_FILE: Final = "SSL_CERT_FILE"
CA_DIRECTORY: Final = "SSL_CERT_DIR"
_OBJECT_STORES: Final = {
    "s3": ("AWS_REGION", "AWS_DEFAULT_REGION", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"),
    "gs": (),
    "az": ("AZURE_STORAGE_ACCOUNT_NAME",),
}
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
    cluster: KnownCluster, target: str, environ: Mapping[str, str], *, calls_webhooks: bool
) -> Requirements:
    settings = cluster.backup
    scheme = target.partition("://")[0] if "://" in target else ""
    names = list(_OBJECT_STORES.get(scheme, ()))
    paths = ["BALSAD_CONFIG", "BALSAD_STATE_DIR"]
    if scheme in _OBJECT_STORES or calls_webhooks:
        names += [*_PROXIES, CA_DIRECTORY]
        paths.append(CA_FILE)
    if scheme == "gs" and not settings.get("service-account"):
        paths.append(GOOGLE_CREDENTIALS)
    if scheme == "s3" and settings.get("profile"):
        paths.append(AWS_CREDENTIALS)
    kubernetes = cluster.settings.get("kubernetes", {})
    if kubernetes:
        names.append("PATH")  # for kubectl and its login plugins
    is_user_file = not environ.get("BALSAD_CONFIG") and cluster.path != SYSTEM_FILE
    if is_user_file:
        paths.append("XDG_CONFIG_HOME")
    if is_user_file or kubernetes or scheme == "sftp" or settings.get("profile"):
        paths.append("HOME")

    variables = {name: os.path.abspath(environ[name]) for name in paths if environ.get(name)}
    secrets = {name: environ[name] for name in _credential_variables(scheme, settings) if environ.get(name)}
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
    if scheme == "sftp" and not settings.get("ssh-key") and environ.get("SSH_AUTH_SOCK"):
        unavailable.append(Unavailable.SSH_AGENT)
    has_password = ":" in cluster.text("user") or cluster.text("password-file") or "password" in kubernetes
    if cluster.text("user") and not has_password:
        unavailable.append(Unavailable.PASSWORD)
    return Requirements(variables, secrets, tuple(unavailable))


def _credential_variables(scheme: str, settings: Mapping[str, Any]) -> tuple[str, ...]:
    """The variables from which `open_target` would take credentials."""
    if settings.get("credentials") == INSTANCE:
        return ()
    if scheme == "s3" and not settings.get("access-key-id") and not settings.get("profile"):
        return _S3_KEYS
    if scheme == "az" and not settings.get("account-key-file"):
        return ("AZURE_STORAGE_ACCOUNT_KEY",)
    return ()
