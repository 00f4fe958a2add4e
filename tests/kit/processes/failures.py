"""The report of a failed scenario: the cause first, then where to find the rest."""

import json
import re
import shlex
import textwrap

_TAIL_LINES = 40


def describe(done):
    """A finished command, its exit code, its standard error and its standard output, in that order."""
    lines = [f"$ {done.args if isinstance(done.args, str) else shlex.join(map(str, done.args))}"]
    lines.append(f"exit code {done.returncode}")
    for title, output in (("standard error", done.stderr), ("standard output", done.stdout)):
        if output:
            text = output.decode(errors="replace") if isinstance(output, bytes) else output
            lines += [f"{title}:", textwrap.indent(text.rstrip()[-6000:], "    ")]
    return "\n".join(lines)


def json_output(done, *codes):
    """The JSON that a command printed. If `codes` are given, its exit code must be one of them."""
    assert not codes or done.returncode in codes, f"expected exit code {' or '.join(map(str, codes))}\n{describe(done)}"
    try:
        return json.loads(done.stdout)
    except ValueError:
        raise AssertionError(f"the output is not JSON\n{describe(done)}") from None


def cause(output):
    """From a scenario's output: the message and then the stack of its last exception, or else the last lines."""
    _, *tracebacks = re.split(r"^Traceback \(most recent call last\):\n", output, flags=re.MULTILINE)
    if not tracebacks:
        return "\n".join(output.splitlines()[-_TAIL_LINES:])
    stack = re.match(r"( .*\n)*", tracebacks[-1])[0]
    return f"{tracebacks[-1].removeprefix(stack)}\nRaised at:\n{stack}"
