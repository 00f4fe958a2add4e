"""The words of balsadm and of the web pages: `Texts("zh")("status.well", name="prod")`.

`en` and `zh` have dicts by id, with named places as `str.format` has them. A test compares ids and places of both.
`grammar.py` adds plurals and lists, and `message.py` the marks for advice and commands.
JSON output, ids and log lines are never translated.

A message that suggests an etcdctl command writes `{etcdctl}` or `{etcdctl_as_root}` for the program. `Texts` fills in
the endpoints and credentials of the cluster, so that the command does not go to 127.0.0.1:2379.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final, Protocol

from balsad.balsadm.base.next_command import Advice, Chain, NextCommand, for_cluster
from balsad.balsadm.base.shell import etcdctl_command
from balsad.balsadm.texts.commands import NEXT_COMMANDS, commands_by_field
from balsad.balsadm.texts.grammar import Grammar
from balsad.balsadm.texts.message import Message, join_messages, write_message

LANGUAGES: Final = ("en", "zh")


class UnnamedCluster(str):
    """The endpoint that stands for a cluster without a name in JSON output. Messages say "the cluster"."""

    __slots__ = ()


class Etcdctl(Protocol):
    """Returns the beginning of an etcdctl command; `user` replaces the current user."""

    def __call__(self, *, user: str = "") -> str: ...


def _etcdctl_for_any_cluster(*, user: str = "") -> str:
    return etcdctl_command(["URL"], {"ETCDCTL_USER": user} if user else {})


class Texts:
    """One language."""

    def __init__(
        self, language: str, etcdctl: Etcdctl = _etcdctl_for_any_cluster, selection: Sequence[str] = ()
    ) -> None:
        """`selection` has the flags that select the cluster, for texts whose commands no `Output` completes."""
        self._selection = selection
        self.language = language
        self._etcdctl = etcdctl
        self._grammar = Grammar(language)
        if language == "zh":
            from balsad.balsadm.texts.zh import TEXTS
        else:
            from balsad.balsadm.texts.en import TEXTS
        self._texts = TEXTS

    def __call__(self, text_id: str, /, **places: object) -> str:
        text = self._texts[text_id]
        if "{etcdctl" in text:
            places |= {"etcdctl": self._etcdctl(), "etcdctl_as_root": self._etcdctl(user="root")}
        if "{next}" in text:
            places = {**commands_by_field(text_id.removeprefix("problem."), places), **places}
        for name, value in places.items():
            if isinstance(value, Note):
                places[name] = value.written(self)
            elif self._selection and isinstance(value, NextCommand | Chain):
                places[name] = self.command(value)
            elif isinstance(value, UnnamedCluster):
                text = self._grammar.with_noun(text, name, self._texts["cluster.unnamed"])
        return write_message(text, places, lambda template, facts: self._grammar.vformat(template, (), facts))

    def command(self, advice: Advice) -> str:
        """Write a suggested command for the selected cluster."""
        return str(for_cluster(advice, self._selection))

    def ends_with(self, text_id: str, field: str) -> bool:
        """Whether this field is the end of the template."""
        return self._texts[text_id].endswith(f"{{{field}}}")

    def __contains__(self, text_id: str) -> bool:
        return text_id in self._texts

    def first(self, *text_ids: str) -> str:
        """The first of these texts that there is, as it stands; empty without any."""
        return next((self._texts[text_id] for text_id in text_ids if text_id in self._texts), "")

    def finding(self, id: str, about: object, facts: Mapping[str, Any]) -> str:
        """The sentence of a finding; of one that ended a command it is among the problems."""
        sentences = [self(self.finding_id(id, facts), **{"about": about, **facts})]
        sentences += (self(f"detail.{fields['id']}", **fields) for fields in facts.get("details", ()))
        for kind in ("evidence", "situation", "advice"):  # what the member's host shows, and the way out
            if isinstance(fields := facts.get(kind), Mapping):
                sentences.append(self(self.variant(kind, fields), **{"about": about, **fields}))
        message = self.join(sentences)
        if len(sentences) == 1 and id in NEXT_COMMANDS and f"problem.{id}" == self.finding_id(id, facts):
            message.statement = str(message)  # a problem has no remedy but the command in its text
        return message

    def finding_id(self, id: str, facts: Mapping[str, Any]) -> str:
        by_state = f"finding.{id}.{facts.get('state')}"
        candidates = (f"{by_state}.{facts.get('variant')}", by_state, f"finding.{id}")
        return next((candidate for candidate in candidates if candidate in self), f"problem.{id}")

    def takes_list(self, text_id: str) -> bool:
        """Whether the text is written for several members in `about` too."""
        return "{about:" in self._texts[text_id]

    def join(self, sentences: Iterable[str]) -> Message:
        return join_messages("" if self.language == "zh" else " ", sentences)

    def variant(self, kind: str, fields: Mapping[str, Any]) -> str:
        """The text ID `KIND.ID.VARIANT` if there is such a text, or else `KIND.ID`."""
        general = f"{kind}.{fields['id']}"
        specific = f"{general}.{fields.get('variant')}"
        return specific if specific in self else general

    def otherwise(self, facts: Mapping[str, Any], command: str) -> str:
        """The line with a finding's second command. A situation says when that one applies."""
        return self(self.otherwise_id(facts), command=command)

    def otherwise_id(self, facts: Mapping[str, Any]) -> str:
        own = f"otherwise.{facts.get('otherwise')}"
        if isinstance(facts.get("situation"), Mapping):
            own = self.variant("otherwise", facts["situation"])
        return own if own in self else "finding.otherwise"

    def reason(self, id: str, facts: Mapping[str, Any]) -> str:
        """The cause of a problem, for use in another message: its `reason`, or else its whole text."""
        return str(facts["reason"]) if "reason" in facts else self(f"problem.{id}", **facts)

    def ago(self, since: timedelta) -> str:
        """An age in one number: `3 hours ago`."""
        seconds = max(0, int(since.total_seconds()))
        for unit, length in (("days", 86400), ("hours", 3600), ("minutes", 60)):
            if seconds >= 2 * length:
                return self(f"ago.{unit}", count=seconds // length)
        return self("ago.seconds", count=seconds)


@dataclass(frozen=True, slots=True)
class Note:
    """A text by its id, which is written in the language of whoever reads it. A fact may be another note."""

    text_id: str
    facts: Mapping[str, object]

    def written(self, texts: Texts) -> str:
        return texts(self.text_id, **self.facts)


def language_of(flag: str, environ: Mapping[str, str]) -> str:
    """--lang, BALSAD_LANG, LC_ALL, LC_MESSAGES, LANG; English where none of them names a language we have."""
    for name in (flag, environ.get("BALSAD_LANG", "")):
        if name:
            return _known(name) or "en"
    for variable in ("LC_ALL", "LC_MESSAGES", "LANG"):
        if environ.get(variable):
            return _known(environ[variable]) or "en"
    return "en"


def accepted_language(header: str) -> str:
    """The first language of a browser's `Accept-Language` that there is; empty without any."""
    weighed = []
    for at, part in enumerate(header.split(",")):
        name, _, weight = part.partition(";")
        try:
            weighed.append((-float(weight.strip().removeprefix("q=") or 1), at, _known(name.strip())))
        except ValueError:
            continue
    return next((code for weight, _, code in sorted(weighed) if code and weight), "")


def _known(name: str) -> str:
    code = name.replace("-", "_").split("_")[0].split(".")[0].lower()
    return code if code in LANGUAGES else ""
