"""Findings as sentences, in which members with the same fault share one. Pure functions."""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.output.terminal import printable
from balsad.balsadm.texts import Texts
from balsad.balsadm.texts.message import statement_of

_LOG_TIME: Final = re.compile(r"^\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d\S* ")


def without_time(log_line: str) -> str:
    """Members that fail for one reason log it at different times."""
    return _LOG_TIME.sub("", log_line)


def evidence_of(finding: Finding) -> dict[str, Any]:
    """The fields of what a member's host shows; empty if the finding has none."""
    evidence = finding.facts.get("evidence")
    if not isinstance(evidence, Mapping):
        return {}
    return {**evidence, "reason": without_time(str(evidence.get("reason", "")))}


def finding_from_json(fields: Mapping[str, Any], others: Iterable[Mapping[str, Any]] = ()) -> Finding:
    """A finding of a command's JSON output, with those of the `others` that are its symptoms."""
    as_cause = {"id": fields["id"], "about": fields["about"]}
    return Finding(
        **{name: fields[name] for name in ("id", "about", "severity", "remedy", "facts")},
        otherwise=fields.get("otherwise", ""),
        symptoms=tuple(finding_from_json(other) for other in others if other.get("cause") == as_cause),
    )


def fault_sentences(texts: Texts, findings: Iterable[Finding]) -> Iterator[str]:
    """Yield one text for each cause, without advice. Members that are in different states may share a cause.

    The *state* is what the finding itself says, and the *cause* what its evidence says. Both are written about all
    members of a group, with the facts of the finding at index `example`.
    """

    def state(group: Sequence[Finding], example: int = 0) -> str:
        facts = {name: value for name, value in group[example].facts.items() if name not in ("situation", "evidence")}
        return statement_of(texts.finding(group[example].id, _names(group), facts))

    def cause(group: Sequence[Finding], example: int = 0) -> str:
        if not (fields := evidence_of(group[example])):
            return ""
        hosts = ", ".join(dict.fromkeys(str(evidence_of(finding).get("host", "")) for finding in group))
        return texts(texts.variant("evidence", fields), **{**fields, "about": _names(group), "host": hosts})

    def states(group: Sequence[Finding]) -> Iterator[str]:
        for same in _grouped(group, lambda finding: _anonymous(state([finding]), finding)):
            if texts.takes_list(texts.finding_id(same[0].id, same[0].facts)) and _fits_all(state, same):
                yield state(same)
            else:
                yield _with_others(texts, state(same[:1]), same)

    for group in _grouped(findings, lambda finding: _anonymous(cause([finding]) or state([finding]), finding)):
        evidence = evidence_of(group[0])
        if evidence and not (texts.takes_list(texts.variant("evidence", evidence)) and _fits_all(cause, group)):
            yield _with_others(texts, texts.join([state(group[:1]), cause(group[:1])]), group)
        else:
            yield texts.join([*states(group), cause(group)])


def advised_sentences(texts: Texts, findings: Iterable[Finding]) -> Iterator[tuple[list[Finding], str]]:
    """Yield the findings that differ only in their member and its remedy, with their common text."""

    def whole(finding: Finding) -> str:
        return texts.finding(finding.id, _names([finding]), finding.facts)

    def key(finding: Finding) -> Hashable:
        symptoms = tuple(symptom.key for symptom in finding.symptoms)
        return _anonymous(whole(finding), finding), finding.severity, finding.otherwise, symptoms

    for group in _grouped(findings, key):
        text = whole(group[0])
        fault = statement_of(text)
        yield group, text if len(group) == 1 else _with_others(texts, fault, group) + text.removeprefix(fault)


def _grouped(findings: Iterable[Finding], key: Callable[[Finding], Hashable]) -> Iterable[list[Finding]]:
    groups: dict[Hashable, list[Finding]] = {}
    for finding in findings:
        groups.setdefault(key(finding), []).append(finding)
    return groups.values()


def _fits_all(sentence: Callable[[Sequence[Finding], int], str], group: Sequence[Finding]) -> bool:
    """Whether the facts of each finding give the same sentence. A path may contain its member's name."""
    return len({sentence(group, example) for example in range(len(group))}) == 1


def _names(group: Sequence[Finding]) -> str:
    return printable(", ".join(dict.fromkeys(finding.about for finding in group)), keep="")


def _host(finding: Finding) -> str:
    return str((evidence_of(finding) or finding.facts).get("host", "")) if finding.about else ""


def _anonymous(sentence: str, finding: Finding) -> str:
    """The sentence without the finding's member and host, so that it can be compared with those about others."""
    for name in filter(None, (_host(finding), finding.about)):
        sentence = re.sub(rf"\b{re.escape(name)}\b", "", sentence, flags=re.ASCII)
    return sentence


def _with_others(texts: Texts, sentence: str, group: Sequence[Finding]) -> str:
    """Extend a sentence about the first of the group to the others."""
    places = {_names([finding]): _host(finding) for finding in group}
    others = [f"{name} ({host})" if host else name for name, host in places.items()][1:]
    return texts("recover.same-for", sentence=sentence, members=", ".join(others)) if others else sentence
