"""The kinds of backup target, each declared once: its scheme, settings, credentials and default lag.

The cluster file's keys, `protect`'s options, the variables of a service, the stored policy and the recovery sheet are
derived from this table. A new kind needs one entry in `KINDS`, and the module that `opener` names.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass
from enum import Enum, auto
from typing import Any, Final

INSTANCE: Final = "instance"
SECRET_SUFFIX: Final = ".secret"
"""The ending of a file in which `protect` has saved a secret from the environment."""
GOOGLE_CREDENTIALS: Final = "GOOGLE_APPLICATION_CREDENTIALS"
AWS_CREDENTIALS: Final = "AWS_SHARED_CREDENTIALS_FILE"


class Value(Enum):
    """What a setting holds."""

    ADDRESS = auto()
    """Public, and the same on every machine."""
    LOGIN = auto()
    """Not secret, but specific to a machine."""
    SECRET = auto()
    FILE = auto()
    """The path of a file. Its variable holds a path too."""
    SECRET_FILE = auto()
    """The path of a file. Its variable holds the secret itself."""


@dataclass(frozen=True, slots=True)
class Setting:
    name: str
    value: Value
    description: str
    variables: tuple[str, ...] = ()
    """The environment variables that supply it if it is not set; the first one that is set counts."""
    choices: tuple[str, ...] = ()

    @property
    def is_path(self) -> bool:
        return self.value in (Value.FILE, Value.SECRET_FILE)

    def from_environment(self, environ: Mapping[str, str]) -> str:
        return next(filter(None, map(environ.get, self.variables)), "")


@dataclass(frozen=True, slots=True)
class LoginFile:
    """A file in the home directory that a setting refers to."""

    setting: str
    variable: str
    """It names another file."""
    below_home: str

    def path(self, environ: Mapping[str, str]) -> str:
        return environ.get(self.variable) or os.path.join(environ.get("HOME", "/"), self.below_home)


AWS_PROFILES: Final = LoginFile("profile", AWS_CREDENTIALS, ".aws/credentials")


@dataclass(frozen=True, slots=True)
class TargetKind:
    scheme: str
    """Empty for a directory."""
    opener: str
    """`MODULE:FUNCTION` below `backup/targets`. It takes the arguments of `open_target`."""
    settings: tuple[Setting, ...] = ()
    _: KW_ONLY
    logins: tuple[tuple[str, ...], ...] = ()
    """The ways to authenticate. The first setting of each selects it. Without any, the variables are used."""
    account: tuple[str, ...] = ()
    """The settings that say whose secret a saved file holds."""
    token_variable: str = ""
    """It marks the credentials in the environment as temporary."""
    login_files: tuple[LoginFile, ...] = ()
    max_lag: str = "1s"
    is_object_store: bool = False
    """It is reached by HTTP, and cannot be the mount point of a missing disk."""
    ssh_key: str = ""
    """For a target that is reached by ssh: the setting without which the user's agent may be needed."""

    def named(self, *values: Value) -> list[Setting]:
        """Return the settings that hold one of these kinds of value."""
        return [setting for setting in self.settings if setting.value in values]

    @property
    def credentials(self) -> list[Setting]:
        """The credentials that can come from the environment."""
        return [setting for setting in self.settings if setting.variables and setting.value is not Value.ADDRESS]

    def credentials_from_environment(self, store: Mapping[str, Any]) -> list[Setting]:
        """Return the credentials that a target takes from the environment: none if its settings select a login."""
        return [] if any(store.get(login[0]) for login in self.logins) else self.credentials

    def address_from_environment(self, store: Mapping[str, Any], environ: Mapping[str, str]) -> dict[str, str]:
        """Return by name the address settings that `store` lacks and the environment supplies."""
        missing = (setting for setting in self.named(Value.ADDRESS) if not store.get(setting.name))
        return {setting.name: value for setting in missing if (value := setting.from_environment(environ))}


def _endpoint(*variables: str) -> Setting:
    return Setting(
        "endpoint", Value.ADDRESS, "URL of the object store, if it is not the provider's default.", variables
    )


_INSTANCE: Final = Setting(
    "credentials",
    Value.LOGIN,
    "`instance` uses the cloud instance's own credentials. They are not used otherwise.",
    choices=(INSTANCE,),
)
_OBJECT_LAG: Final = "5s"
"""Object stores charge for each request."""

DIRECTORY: Final = TargetKind("", "directory:open_directory")
KINDS: Final = (
    DIRECTORY,
    TargetKind(
        "s3",
        "objects:open_s3",
        (
            _endpoint("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"),
            Setting(
                "region",
                Value.ADDRESS,
                "S3 region. Default: `AWS_REGION`, then `us-east-1`.",
                ("AWS_REGION", "AWS_DEFAULT_REGION"),
            ),
            Setting("addressing", Value.ADDRESS, "S3 addressing style: `path` or `virtual`."),
            Setting("checksum", Value.ADDRESS, "Checksum sent with S3 uploads: `sha256` or `crc64nvme`."),
            _INSTANCE,
            Setting("profile", Value.LOGIN, "Profile in the AWS credentials file."),
            Setting("access-key-id", Value.LOGIN, "S3 access key ID.", ("AWS_ACCESS_KEY_ID",)),
            Setting("secret-access-key", Value.SECRET, "S3 secret access key."),
            Setting(
                "secret-access-key-file",
                Value.SECRET_FILE,
                "File with the S3 secret access key.",
                ("AWS_SECRET_ACCESS_KEY",),
            ),
        ),
        logins=(("access-key-id", "secret-access-key", "secret-access-key-file"), ("profile",), ("credentials",)),
        account=("access-key-id", "endpoint"),
        token_variable="AWS_SESSION_TOKEN",
        login_files=(AWS_PROFILES,),
        max_lag=_OBJECT_LAG,
        is_object_store=True,
    ),
    TargetKind(
        "az",
        "objects:open_azure",
        (
            _endpoint(),
            _INSTANCE,
            Setting("account", Value.ADDRESS, "Azure storage account.", ("AZURE_STORAGE_ACCOUNT_NAME",)),
            Setting(
                "account-key-file",
                Value.SECRET_FILE,
                "File with the key of the Azure storage account.",
                ("AZURE_STORAGE_ACCOUNT_KEY",),
            ),
        ),
        logins=(("account-key-file",), ("credentials",)),
        account=("account",),
        max_lag=_OBJECT_LAG,
        is_object_store=True,
    ),
    TargetKind(
        "gs",
        "objects:open_gcs",
        (
            _endpoint(),
            _INSTANCE,
            Setting(
                "service-account", Value.FILE, "File with the key of a Google service account.", (GOOGLE_CREDENTIALS,)
            ),
        ),
        logins=(("service-account",), ("credentials",)),
        max_lag=_OBJECT_LAG,
        is_object_store=True,
    ),
    TargetKind(
        "sftp",
        "sftp:open_sftp",
        (
            Setting("ssh-key", Value.FILE, "Private key for SFTP. Default: the user's ssh keys."),
            Setting("known-hosts", Value.FILE, "`known_hosts` file for SFTP."),
        ),
        ssh_key="ssh-key",
    ),
)
SETTINGS: Final = {setting.name: setting for kind in KINDS for setting in kind.settings}
FILE_SETTINGS: Final = tuple(name for name, setting in SETTINGS.items() if setting.is_path)


def kind_of(url: str) -> TargetKind:
    """An unknown scheme gets a kind without an opener, so that `open_target` is the one to reject it."""
    scheme, separator, _ = url.strip().partition("://")
    scheme = scheme.lower() if separator and scheme.lower() != "file" else ""
    return next((kind for kind in KINDS if kind.scheme == scheme), TargetKind(scheme, ""))


def kind_of_store(store: Mapping[str, Any]) -> TargetKind:
    """`store` has the URL of a target, and its settings."""
    return kind_of(str(store.get("target", "")))
