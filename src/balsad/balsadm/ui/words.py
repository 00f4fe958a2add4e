"""Texts that a program which embeds the pages supplies in place of the built-in ones."""

from __future__ import annotations

from typing import Protocol

from balsad.balsadm.texts import Note, Texts


class Words(Protocol):
    """Texts by id, in one language."""

    language: str

    def __call__(self, text_id: str, /, **places: object) -> str: ...
    def __contains__(self, text_id: str) -> bool: ...


class SuppliedTexts(Texts):
    """The built-in texts, except where `words` has one."""

    def __init__(self, words: Words) -> None:
        super().__init__(words.language)
        self._words = words

    def __call__(self, text_id: str, /, **places: object) -> str:
        return self._words(text_id, **places) if text_id in self._words else super().__call__(text_id, **places)

    def __contains__(self, text_id: str) -> bool:
        return text_id in self._words or super().__contains__(text_id)


class LiteralNote(Note):
    """A note whose `text_id` is its text in every language."""

    def written(self, texts: Texts) -> str:
        return self.text_id
