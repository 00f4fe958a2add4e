"""Clusters that use the v2 API."""

from __future__ import annotations

from pathlib import Path

from tests.kit.processes.servers import fetch


def v2_put(url: str, key: str, value: str = "1", ttl: int = 0) -> None:
    form = f"value={value}" + (f"&ttl={ttl}" if ttl else "")
    assert fetch(f"{url}/v2/keys{key}", "PUT", form.encode())[0] in (200, 201)


def enable_v2_auth(url: str) -> None:
    """Create the user root with the password "secret", and leave guests no permission."""
    for path, body in (
        ("roles/guest", b'{"role": "guest"}'),
        ("users/root", b'{"user": "root", "password": "secret"}'),
        ("enable", b""),
    ):
        assert fetch(f"{url}/v2/auth/{path}", "PUT", body)[0] in (200, 201)


def hide_files(directory: Path, url: str, member: str = "default") -> None:
    """Write a cluster file in which the only member's data dir is an empty one, so that only its API can be read."""
    (directory / "clusters.toml").write_text(
        f'[clusters.prod]\nendpoints = ["{url}"]\n[clusters.prod.hosts.{member}]\ndata-dir = "{directory}/elsewhere"\n'
    )
