"""The YAML and TOML loaders: ordinary files load, and any other text gets the loader's own error."""

import json
import tomllib

import pytest
import tomlkit
import yaml
from hypothesis import given
from hypothesis import strategies as st

from balsad.base import toml_loader, yaml_loader
from balsad.base.small_files import NESTING_MAX, SETTINGS_BYTES_MAX
from balsad.base.toml_loader import load_toml
from balsad.base.yaml_loader import YamlError, YamlLimitError, compose_yaml, load_yaml, read_yaml

PUNCTUATION = st.text(".[]{}\"'#=,&*:\\ a1", max_size=8)
COMMENTS = st.builds(lambda text, count: f"# {text * count}\n", PUNCTUATION, st.integers(0, 300))
STRINGS = st.builds(lambda text, count: f"x{text * count}", PUNCTUATION, st.sampled_from((1, 120)))
SCALARS = STRINGS | st.booleans() | st.integers(-(1 << 63), (1 << 63) - 1) | st.just(1.5)
VALUES = st.recursive(
    SCALARS, lambda inner: st.lists(inner, max_size=3) | st.dictionaries(STRINGS, inner, max_size=3), max_leaves=8
)
DOCUMENTS = st.dictionaries(STRINGS, VALUES, min_size=1, max_size=3)
YAML_PIECES = (
    *("a: ", "- ", "? ", "\n", " ", "\t", "[", "]", "{", "}", ", ", "&a ", "*a ", "<<: ", "---\n", "|\n", '"', "'"),
    *(f"!!{tag} " for tag in ("int", "float", "bool", "timestamp", "binary", "set", "omap", "map", "merge", "value")),
    *("9" * 400, "9" * 5000, "0x", "1:30", "2001-13-45", "_", "=", '"\\UFFFFFFFF"', '"\\ud800"', "%YAML ", "\0"),
)
TOML_PIECES = ("a", ".", " = ", "\n", "[", "]", "{", "}", ",", '"', "'", '"""', "'''", "\\", "#", "9" * 5000, "a." * 60)


def repeated(first, template, count=40):
    """Each line refers twice to the line before it."""
    lines = [f"a{n}: &a{n} " + template.replace("*", f"*a{n - 1}") for n in range(1, count)]
    return "\n".join([f"a0: &a0 {first}", *lines])


def levels(value):
    if not isinstance(value, dict | list):
        return 0
    return 1 + max(map(levels, value.values() if isinstance(value, dict) else value), default=0)


@given(DOCUMENTS, COMMENTS, st.sampled_from((True, False, None)))
def test_ordinary_yaml_loads_whatever_its_comments_and_strings_contain(document, comment, flow_style):
    text = yaml.safe_dump({"first": document, "alias": document}, default_flow_style=flow_style)
    assert load_yaml(comment + text + comment) == {"first": document, "alias": document}


@given(DOCUMENTS, COMMENTS)
def test_ordinary_toml_loads_whatever_its_comments_and_strings_contain(document, comment):
    text = tomlkit.dumps(document).replace("\n", f" {comment}")
    assert load_toml(comment + text) == tomllib.loads(text)


@given(st.lists(st.sampled_from(YAML_PIECES), max_size=12).map("".join))
def test_any_yaml_text_gives_a_printable_value_or_a_yaml_error(text):
    try:
        value = read_yaml(text.encode()).value
    except YamlError as error:
        assert error.reason
    else:
        assert len(str(value).encode()) < SETTINGS_BYTES_MAX


@given(st.lists(st.sampled_from(TOML_PIECES), max_size=12).map("".join))
def test_any_toml_text_is_read_like_tomllib_within_the_limits(text):
    try:
        expected = tomllib.loads(text)
    except ValueError:
        expected = None
    if expected is not None and levels(expected) <= NESTING_MAX:
        assert load_toml(text) == expected
    else:
        with pytest.raises(ValueError, match=r"\w"):
            load_toml(text)


@given(st.integers(0, 40), st.integers(0, 40), st.integers(NESTING_MAX - 1, NESTING_MAX + 2), st.booleans())
def test_the_nesting_limit_is_exact_however_the_levels_are_written(first, second, total, is_toml):
    rest = total - first - second - 2
    if is_toml:
        load, text = load_toml, f"[{'h.' * first}h]\n{'k.' * second}k = {'[' * rest}1.5{']' * rest}\n"
    else:
        load, text = load_yaml, f"- &a {'[' * rest}1{']' * rest}\n- {'- ' * first}{'[' * second}[*a]{']' * second}\n"
    if total <= NESTING_MAX:
        assert levels(load(text)) == total
    else:
        with pytest.raises((ValueError, YamlLimitError), match="levels deep"):
            load(text)


@pytest.mark.parametrize("load", [load_yaml, compose_yaml, read_yaml])
@pytest.mark.parametrize(
    ("text", "reason"),
    [
        pytest.param(repeated("[x]", "[*, *]"), "keys and values", id="lists"),
        pytest.param(repeated("{x: 1}", "{a: *, b: *}"), "keys and values", id="mappings"),
        pytest.param(repeated("{x: 1}", "{<<: [*, *]}"), "keys and values", id="merges"),
        pytest.param(repeated("x" * 10_000, "[*, *]", 9), "characters", id="strings"),
        pytest.param("[" * 500_000, "levels deep", id="brackets"),
        pytest.param("- " * 500_000, "levels deep", id="dashes"),
        pytest.param("#" + "é" * (SETTINGS_BYTES_MAX // 2), "larger than", id="size"),
    ],
)
def test_yaml_beyond_a_limit_is_refused(load, text, reason):
    with pytest.raises(YamlLimitError, match=reason):
        load(text)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        pytest.param('"a,".' * 200_000 + "a = 1", "levels deep", id="quoted-key"),
        pytest.param("[" + "'#' . " * 100_000 + "a]", "levels deep", id="header"),
        pytest.param("a = " + "{a = " * 100_000, "levels deep", id="tables"),
        pytest.param("a = [" + "1," * toml_loader.VALUES_MAX + "]", "keys and values", id="values"),
        pytest.param("a = " + "9" * 400, "64 bits", id="integer"),
        pytest.param("#" * (SETTINGS_BYTES_MAX + 1), "larger than", id="size"),
    ],
)
def test_toml_beyond_a_limit_is_refused(text, reason):
    with pytest.raises(ValueError, match=reason):
        load_toml(text)


def test_yaml_with_as_many_values_as_the_limit_loads():
    values = [1] * (yaml_loader.VALUES_MAX - 1)
    assert load_yaml(json.dumps(values)) == values


def test_yaml_numbers_beyond_their_range_are_read_as_in_go():
    assert load_yaml(f"[{(1 << 64) - 1}, {1 << 64}, {'9' * 400}]") == [(1 << 64) - 1, 2.0**64, "9" * 400]


@pytest.mark.parametrize("value", ["!!timestamp soon", "!!int " + "9" * 400, "!!float ''", "&a [*a]", '"\\ud800"'])
def test_an_invalid_yaml_value_is_reported_with_its_line(value):
    with pytest.raises(YamlError) as raised:
        load_yaml(f"name: a\nkey: {value}\n")
    assert raised.value.line == 2
