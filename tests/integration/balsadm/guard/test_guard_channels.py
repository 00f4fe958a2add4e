"""Notification channels, through `balsadm guard test`."""

import json
import os
import signal
import socket
import ssl

import pytest

from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.certs.authority import Authority
from tests.kit.fakes.webhook import Webhook

REJECTED = (200, b'{"errcode":310000,"errmsg":"sign not match"}')


def add_channel(clusters, *lines, name="chat"):
    clusters.write_text("\n".join([clusters.read_text(), f"[clusters.prod.guard.notify.{name}]", *lines, ""]))


def test_a_webhook_and_a_command_get_an_alert_and_its_resolution(clusters, hook, tmp_path):
    add_channel(clusters, f'webhook = "{hook.url}"')
    script = f"cat >> {tmp_path}/text; printenv BALSAD_NOTICE >> {tmp_path}/messages"
    add_channel(clusters, f"command = ['/bin/sh', '-c', '{script}']", name="mail")

    result = balsadm("guard", "test")

    assert result.code == 0, result.error
    assert hook.events() == [("test", "", "found"), ("test", "", "over")]
    assert "balsadm -C prod" in hook.accepted[0]["text"]
    assert all(socket.gethostname() in message["text"] for message in hook.accepted)
    messages = [json.loads(line) for line in (tmp_path / "messages").read_text().splitlines()]
    assert [message["state"] for message in messages] == ["found", "over"]
    assert (tmp_path / "text").read_text() == "".join(f"{message['text']}\n" for message in messages)


def test_a_command_may_leave_a_process_in_the_background(clusters, tmp_path):
    add_channel(clusters, f"command = ['/bin/sh', '-c', 'sleep 600 & echo $! >> {tmp_path}/left']")
    result = balsadm("guard", "test")
    for pid in (tmp_path / "left").read_text().split():
        os.kill(int(pid), signal.SIGKILL)
    assert result.code == 0, result.error


@pytest.mark.parametrize(
    ("settings", "response", "reason"),
    [
        ('form = "slack"', (404, b"no_service"), "404 no_service"),
        ('form = "slack"', (302, b""), "302"),
        ("", (404, b"Cannot POST /secret-path?token=secret-token"), "404 Cannot POST"),
        ('form = "dingtalk"', REJECTED, "sign not match"),
        ('form = "dingtalk"\ntemplate = \'{"a": "$text"}\'', REJECTED, "sign not match"),
        ('template = \'{"a": "$text"}\'', REJECTED, "sign not match"),
        ("", b"HTTP/1.1 502 Bad Gateway\r\nTransfer-Encoding: chunked\r\n\r\n20\r\nupstream", "502"),
        ("", b"not HTTP\r\n\r\n", "BadStatusLine"),
    ],
)
def test_a_failed_delivery_is_an_error_without_secrets(clusters, hook, settings, response, reason):
    add_channel(clusters, f'webhook = "{hook.url}?token=secret-token"', settings)
    hook.response = response
    result = balsadm("-w", "json", "guard", "test")
    (finding,) = result.json["findings"]
    assert (result.code, finding["id"]) == (1, "guard-webhook")
    assert reason in finding["facts"]["reason"]
    assert "channel chat" in result.error
    assert "secret" not in result.out + result.error


def test_a_user_in_the_url_becomes_basic_authentication(clusters, hook):
    add_channel(clusters, f'webhook = "{hook.url.replace("//", "//me:p%40ss@")}"')
    assert balsadm("guard", "test").code == 0
    assert hook.requests[0][1]["Authorization"] == "Basic bWU6cEBzcw=="


def test_a_template_for_feishu_is_signed(clusters, hook):
    add_channel(clusters, f'webhook = "{hook.url}"', 'form = "feishu"', 'key = "k"', 'template = \'{"a": "$text"}\'')
    hook.response = (200, b'{"code":0}')
    assert balsadm("guard", "test").code == 0
    assert sorted(hook.accepted[0]) == ["a", "sign", "timestamp"]


def test_a_private_ca_is_trusted_only_through_ssl_cert_file(clusters, tmp_path, monkeypatch):
    def strict_default_context(create=ssl.create_default_context):
        """The default of Python 3.13, which rejects a CA without keyUsage."""
        context = create()
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    authority, tls = Authority(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*authority.issue("hook"))
    monkeypatch.setattr(ssl, "create_default_context", strict_default_context)
    with Webhook(tls) as hook:
        add_channel(clusters, f'webhook = "{hook.url}"')
        assert balsadm("guard", "test").code == 1
        monkeypatch.setenv("SSL_CERT_FILE", authority.file)
        assert balsadm("guard", "test").code == 0


def test_the_heartbeat_url_is_tested_too(clusters, hook):
    clusters.write_text(f'{clusters.read_text()}[clusters.prod.guard]\nheartbeat = "{hook.url}"\n')
    assert (balsadm("guard", "test").code, len(hook.requests)) == (0, 1)


@pytest.mark.parametrize(
    ("lines", "problem"),
    [
        ((), "guard-way-one"),
        (('webhook = "http://127.0.0.1:1/"', 'command = ["true"]'), "guard-way-one"),
        (('webhook = "ftp://127.0.0.1:1/"',), "guard-way-url"),
        (('webhook = "http://127.0.0.1:port/"',), "guard-way-url"),
        (('webhook = "http://127.0.0.1:1/"', 'form = "telegram"'), "guard-way-form"),
        (('webhook = "http://127.0.0.1:1/"', 'form = "pagerduty"'), "guard-way-key"),
        (('webhook = "http://127.0.0.1:1/"', "template = '{\"a\": $text}'"), "guard-way-template"),
    ],
)
def test_an_invalid_channel_is_named(clusters, lines, problem):
    add_channel(clusters, *lines)
    result = balsadm("-w", "json", "guard", "test")
    assert (result.code, result.json["findings"][0]["id"]) == (2, problem)
    assert "clusters.prod.guard.notify.chat" in result.error


def test_without_a_channel_there_is_nothing_to_test(clusters):
    assert balsadm("guard", "test").code == 2


def test_the_service_gets_the_proxy_for_its_webhooks(clusters, monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", "http://127.0.0.1:1")
    unit = balsadm("guard", "install", "--print", "systemd").out
    assert "Environment=HTTPS_PROXY=http://127.0.0.1:1\n" in unit
    assert "-C prod guard\n" in unit
    assert balsadm("guard", "install", "--print", "cron").code == 2


@pytest.mark.parametrize(
    "argument",
    [
        "secret-token",
        "--token=secret-token",
        "Authorization: Bearer secret-token",
        "curl -s http://127.0.0.1:1/secret-token/send",
    ],
)
def test_a_failed_command_does_not_reveal_its_arguments(clusters, argument):
    script = "printf 'invalid token %s-token' secret >&2; exit 3"
    add_channel(clusters, f"command = {json.dumps(['/bin/sh', '-c', script, argument])}")
    result = balsadm("guard", "test")
    assert result.code == 1
    assert "invalid token ***" in result.out + result.error


def test_an_error_page_does_not_reveal_the_login(clusters, hook):
    add_channel(clusters, f'webhook = "{hook.url.replace("//", "//me:p%40ss@")}"')
    hook.response = (401, b"wrong password p@ss in Basic bWU6cEBzcw==")
    result = balsadm("guard", "test")
    assert "wrong password *** in Basic ***" in result.out + result.error
