"""Where a member's setting is stored. A place has no value in it, so it can be shown without revealing a secret.

cipher-suites, in an environment file   ->   SettingPlace("ETCD_CIPHER_SUITES", "/etc/default/etcd", 19)
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from balsad.balsadm.hosts.model.config_file import key_of, yaml_entry
from balsad.balsadm.hosts.model.settings import MemberSettings, variable_name
from balsad.base.yaml_loader import YamlError, compose_yaml


@dataclass(frozen=True, slots=True)
class SettingPlace:
    key: str
    """The flag, variable or YAML key, as it is written there."""
    path: str | None = None
    """None if no file has it, as in a container."""
    line: int | None = None


def locate_setting(settings: MemberSettings, name: str) -> list[SettingPlace]:
    """List the places that set it. A flag and a variable may both do so."""
    places = []
    if settings.config_path in settings.files and (place := _find_in_config_file(settings, name)):
        return [place]
    variables = [variable_name(name)]
    if name in settings.flags:
        place, rest = _find_last(settings, rf"--?{re.escape(name)}", f"--{name}")
        places.append(place)
        variables += re.findall(r"""^[= "']+\$[{(]?(\w+)""", rest)  # --name=${HOST}
    for variable in dict.fromkeys(variables):
        if settings.environ.get(variable):
            places.append(_find_last(settings, rf"(?<!export ){re.escape(variable)}", variable)[0])
    return places


def _find_in_config_file(settings: MemberSettings, name: str) -> SettingPlace | None:
    path, keys = settings.config_path, [key for key in key_of(name) if key]
    try:
        node = compose_yaml(settings.files[path].replace("\t", " "))
        for key in keys:
            key_node, node = yaml_entry(node, key)
    except (YamlError, LookupError, AttributeError, TypeError, ValueError):  # the file does not have the key
        return None
    return SettingPlace(".".join(keys), path, key_node.start_mark.line + 1)


def _find_last(settings: MemberSettings, word: str, key: str) -> tuple[SettingPlace, str]:
    """Find the occurrence of a word that takes effect. Also returns the rest of its line."""
    pattern = re.compile(rf"(?<![\w${{(-]){word}(?![\w-])(.*)")
    for path in reversed(_files_in_order(settings)):
        for number, line in reversed(list(enumerate(settings.files[path].split("\n"), 1))):
            if not line.lstrip().startswith(("#", ";")) and (match := pattern.search(line)):
                return SettingPlace(key, path, number), match[1]
    return SettingPlace(key), ""


def _files_in_order(settings: MemberSettings) -> Sequence[str]:
    """List the files with flags and variables. Each overrides those before it."""
    environment_files = [path for path in settings.environment_files if path in settings.files]
    other_files = [path for path in settings.files if path not in (*environment_files, settings.config_path)]
    return other_files + environment_files
