"""URLs and ssh addresses are split without being validated."""

import pytest

from balsad.balsadm.base.addresses import SshAddress, address_of


@pytest.mark.parametrize("address", ["etcd1:2379", "[fe80::1%eth0]:2379", "[::1:2379", "host:port", "/run/etcd.sock"])
def test_an_address_is_the_same_with_any_scheme_or_a_trailing_slash(address):
    assert set(map(address_of, (address, f"https://{address}/", f"unix://{address}"))) == {address}


@pytest.mark.parametrize(
    ("text", "host", "moved"),
    [("n1", "n1", "n2"), ("ops@fd00::1", "fd00::1", "ops@n2"), ("ops@corp@n1", "n1", "ops@corp@n2"), ("", "", "n2")],
)
def test_an_ssh_address_keeps_its_user_on_another_host(text, host, moved):
    address = SshAddress.parse(text)

    assert (address.host, address.with_host("n2")) == (host, moved)
