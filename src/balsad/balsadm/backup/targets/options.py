"""`--target-option NAME=VALUE`: the settings of a target on the command line. All functions raise Problem."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from typing import Any
from urllib.parse import urlsplit

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.redaction import has_credentials, redact
from balsad.balsadm.config.target_kinds import SETTINGS, TargetKind, Value


def with_options(
    store: Mapping[str, Any], options: Mapping[str, str], flag: str, kind: TargetKind, *, drops_login: bool = False
) -> dict[str, Any]:
    """A target's settings with the options applied. An empty option removes its setting.

    A *login* is a group of settings that authenticate together. An option of one login removes the others, and
    `drops_login` removes them even without such an option. `flag` is the option's name in messages.
    """
    chosen = [login for login in kind.logins if any(options.get(name) for name in login)]
    if chosen or drops_login:
        kept = {name for login in chosen for name in login if SETTINGS[name].value is not Value.SECRET}
        dropped = {name for login in kind.logins for name in login} - kept
        store = {name: value for name, value in store.items() if name not in dropped}
    merged = {name: value for name, value in {**store, **options}.items() if value != ""}
    for first, *others in kind.logins:
        if others and (first in merged) != any(name in merged for name in others):
            raise Problem("protect-half-key", code=USAGE, flag=flag)
    return merged


def parse_options(texts: Iterable[str], flag: str, kind: TargetKind) -> dict[str, str]:
    """Validate each NAME=VALUE against the settings of a kind of target. Secrets are refused; paths become absolute."""
    known = {setting.name: setting for setting in kind.settings if setting.value is not Value.SECRET}
    options = {}
    for text in texts:
        name, equals, value = text.partition("=")
        if name in SETTINGS and SETTINGS[name].value is Value.SECRET:
            raise Problem("protect-secret-option", code=USAGE, flag=flag)
        if not known:
            raise Problem(
                "flag-without-effect", code=USAGE, flag=flag, other=f"--{flag.removesuffix('-option')} DIRECTORY"
            )
        if not equals or name not in known:
            raise Problem("protect-option", code=USAGE, flag=flag, name=redact(name), known=", ".join(known))
        setting = known[name]
        if name == "endpoint" and value and not _is_plain_http_url(value):
            raise Problem("protect-endpoint", code=USAGE, flag=flag)
        if setting.choices and value not in ("", *setting.choices):
            raise Problem("setting-choice", code=USAGE, name=name, value=value, known=", ".join(setting.choices))
        options[name] = os.path.abspath(os.path.expanduser(value)) if value and setting.is_path else value
    return options


def _is_plain_http_url(text: str) -> bool:
    try:
        url = urlsplit(text)
        return url.scheme in ("http", "https") and bool(url.hostname) and url.port != 0 and not has_credentials(text)
    except ValueError:
        return False
