"""The choice of a login, and the password for sudo. tests/e2e/operator/scenario_access.py has real hosts."""

from dataclasses import replace

import pytest

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.typed_logins import TYPED_LOGINS, TypedLogin
from balsad.balsadm.hosts.transport.interface import LOGIN, HostFailed, HostUnreachable
from balsad.balsadm.hosts.transport.logins import JumpError, refusal_of
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.ssh_config import SshDestination, accounts
from balsad.balsadm.hosts.transport.ssh_master import LoginError
from balsad.balsadm.hosts.transport.trial_logins import REFUSAL_S, TrialLogins

HOST = SshDestination(
    account=accounts()[-1], user="ops", hostname="host", port="2222", proxy="", name="m1", options=(), settings={}
)


@pytest.mark.parametrize(
    ("error", "may_be_lost", "test"),
    [
        (LoginError(HOST, "ops@host: Permission denied (publickey)."), False, "ssh -oBatchMode=yes m1 true"),
        (LoginError(HOST, "Host key verification failed.", has_prompted=True), False, "ssh m1 true"),
        (LoginError(HOST, "Unable to negotiate with host port 2222"), False, "ssh m1 true"),
        (JumpError(HOST, "No route to host"), False, "ssh m1 true"),
        (LoginError(HOST, "Host key for host has changed"), True, "ssh-keygen -R '[host]:2222' && ssh m1 true"),
        (LoginError(HOST, "No route to host"), True, None),
    ],
)
def test_a_host_that_refuses_a_login_is_not_taken_for_lost(error, may_be_lost, test):
    refusal = refusal_of(error)

    assert HostUnreachable("host", "m1", error.reason).refused(refusal).may_be_lost == may_be_lost
    assert (refusal and refusal.test) == test


@pytest.mark.parametrize("reading", ["read -r password", ":"], ids=["sudo asks", "sudo does not ask"])
def test_the_password_reaches_neither_the_arguments_nor_the_input_of_a_script(reading, tmp_path, monkeypatch):
    (tmp_path / "sudo").write_text(f'#!/bin/sh\n(echo "$@"; env) > {tmp_path}/seen\n{reading}\nshift 4\nexec "$@"\n')
    (tmp_path / "sudo").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")

    output = Machine("", "m1").run(LOGIN.call("run_as_root", "cat", sudo_password="s3cr3t"), send=b"a\n\nb")

    assert output == "a\n\nb"
    assert "s3cr3t" not in (tmp_path / "seen").read_text()


def test_printed_commands_use_the_alias_and_give_sudo_a_terminal(monkeypatch):
    monkeypatch.setitem(TYPED_LOGINS, "host", TypedLogin(("ssh", "alias"), sudo_prompts=True))
    host = MemberHost(name="m1", ssh="host", uses_sudo=True)

    assert host.command_from_here("journalctl") == "ssh -t alias sudo journalctl"
    assert host.over_ssh("id") == "ssh alias id"


def test_only_settings_that_ssh_has_reported_are_overridden():
    assert HOST.overrides == []
    assert replace(HOST, settings={"remotecommand": "bash -l", "stdinnull": "no"}).overrides == ["-oRemoteCommand=none"]


def test_sudo_counts_a_wrong_password_once(tmp_path, monkeypatch):
    """Like sudo with pam_faillock, this one also counts the end of its input."""
    attempt = f'printf %s "$4" >&2; read -r answer; [ "$answer" != right ] || exit 0; echo >> {tmp_path}/failures'
    (tmp_path / "sudo").write_text(f"#!/bin/sh\n{attempt}\n{attempt}\nexit 1\n")
    (tmp_path / "sudo").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")

    with pytest.raises(HostFailed):
        Machine("", "m1").run(LOGIN.call("test_sudo", sudo_password="wrong"))
    Machine("", "m1").run(LOGIN.call("test_sudo", sudo_password="right"))

    assert (tmp_path / "failures").read_text() == "\n"


@pytest.mark.parametrize(
    ("names", "reason", "tried"),
    [
        ("aaa", "ops@{}: Permission denied (publickey).", "a"),
        ("abc", "ops@{}: Permission denied (publickey).", "abc"),
        ("abc", "ops@bastion: Permission denied (publickey).", "a"),
        ("aaa", "No route to host", "aaa"),
    ],
)
def test_a_refused_login_is_repeated_only_after_a_while(names, reason, tried):
    now, attempts = [0.0], []
    trials = TrialLogins(lambda: now[0])
    for now[0] in (0.0, REFUSAL_S):
        for name in names:
            destination = replace(HOST, hostname=name, proxy="ssh bastion", settings={"proxycommand": "ssh bastion"})
            with pytest.raises(LoginError), trials.attempt(destination):
                attempts.append(name)
                raise LoginError(destination, reason.format(name))

    assert "".join(attempts) == 2 * tried
