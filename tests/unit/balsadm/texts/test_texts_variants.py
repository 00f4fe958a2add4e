"""Each variant that the code names has a text, and each variant's text can be selected.

`Texts` prints the general text if a variant has none, because a diagnosis must not end with a traceback. So a
misspelled or forgotten variant is found here.
"""

import ast
import functools
import re
from pathlib import Path

import balsad.balsadm
from balsad.balsadm.texts.en import TEXTS

SOURCE = Path(balsad.balsadm.__file__).parent
KINDS = ("finding", "evidence", "situation", "advice", "otherwise")
VARIANTS_WITH_TEXTS = {
    (text_id, variant) for text_id in TEXTS if text_id.split(".")[0] in KINDS for variant in text_id.split(".")[2:]
}
WITHOUT_OWN_TEXT = {
    # The general text describes these.
    *("data-lost", "exited", "expiring", "found", "listed", "valid", "waiting"),
    # These are values or names of other fields, and select no message.
    *("failed", "name", "none", "some", "state"),
}


@functools.cache
def sources():
    return [path.read_text() for path in SOURCE.rglob("*.py") if "texts" not in path.parts]


def nodes():
    for source in sources():
        if re.search(r"""\b(state|variant)("]?)?(:| ?=) ?""", source):
            yield from ast.walk(ast.parse(source))


def literals(node):
    """The strings that an expression can have as its value."""
    if isinstance(node, ast.IfExp):
        return literals(node.body) | literals(node.orelse)
    return {node.value} if isinstance(node, ast.Constant) and isinstance(node.value, str) and node.value else set()


def selectors(node):
    """The expressions that this node stores under the name `state` or `variant`."""
    if isinstance(node, ast.Dict):
        pairs = [(getattr(key, "value", None), value) for key, value in zip(node.keys, node.values, strict=True)]
    elif isinstance(node, ast.keyword):
        pairs = [(node.arg, node.value)]
    elif isinstance(node, ast.Assign):
        target = node.targets[0]
        pairs = [(getattr(target, "id", None) or getattr(getattr(target, "slice", None), "value", None), node.value)]
    else:
        pairs = []
    return [value for name, value in pairs if name in ("state", "variant")]


def test_each_variant_in_the_code_has_a_text():
    named = {variant for node in nodes() for value in selectors(node) for variant in literals(value)}

    assert len(named) > 80
    assert named - {variant for _, variant in VARIANTS_WITH_TEXTS} == WITHOUT_OWN_TEXT


def test_each_variant_with_a_text_is_named_in_the_code():
    strings = {word for source in sources() for word in re.findall(r'"([a-z0-9-]+)"', source)}
    strings.add("prefix-client")  # joined from the two parts that are known

    assert {text_id for text_id, variant in VARIANTS_WITH_TEXTS if variant not in strings} == set()
