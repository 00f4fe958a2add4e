"""Single mistakes that people make at a first installation, or when they add a member, on three hosts with TLS.

Each changes the plain description of a correct site. A unit test judges that description, and a scenario installs it.
"""

from dataclasses import dataclass, field

from tests.kit.certs.pki import CLIENT, SERVER, Pki, key_pem

PKI = "/etc/etcd/pki"
ADDRESSES = {"m1": "10.0.0.31", "m2": "10.0.0.32", "m3": "10.0.0.33"}
EVERYWHERE = tuple(ADDRESSES)
SPARE_ADDRESS = "10.0.0.254"
"""No member's host has it, and nothing listens there."""


def peer_url(name):
    return f"https://{name}:2380"


def cluster_of(*names):
    return ",".join(f"{name}={peer_url(name)}" for name in names)


@dataclass
class HostSetup:
    name: str
    ca: Pki
    settings: dict = field(default_factory=dict)
    files: dict = field(default_factory=dict)
    names: dict = field(default_factory=lambda: dict(ADDRESSES))
    """Its /etc/hosts."""
    is_port_closed: bool = False
    added_url: str = ""
    """The peer URL that `member add` gets; empty for none."""

    def __post_init__(self):
        name, address = self.name, ADDRESSES[self.name]
        self.added_url = peer_url(name)
        self.settings = {
            "name": name,
            "data-dir": "/var/lib/etcd",
            "listen-client-urls": f"https://{address}:2379,https://127.0.0.1:2379",
            "advertise-client-urls": f"https://{name}:2379",
            "listen-peer-urls": f"https://{address}:2380",
            "initial-advertise-peer-urls": peer_url(name),
            "initial-cluster": cluster_of(*ADDRESSES),
            "initial-cluster-state": "new",
            "initial-cluster-token": "prod",
            "heartbeat-interval": "200",
            "election-timeout": "2000",
        }
        self.files[f"{PKI}/ca.pem"] = self.ca.ca()
        for prefix, kind in (("", "server"), ("peer-", "peer")):
            self.issue(kind)
            self.settings[f"{prefix}cert-file"] = f"{PKI}/{kind}.pem"
            self.settings[f"{prefix}key-file"] = f"{PKI}/{kind}.key"
            self.settings[f"{prefix}trusted-ca-file"] = f"{PKI}/ca.pem"
            self.settings[f"{prefix}client-cert-auth"] = "true"

    def issue(self, kind="peer", *, ca=None, owner="", usages=(SERVER, CLIENT), days=100):
        ca, owner = ca or self.ca, owner or self.name
        key = ca.new_key()
        self.files[f"{PKI}/{kind}.pem"] = ca.leaf(owner, key, [owner, ADDRESSES[owner], "127.0.0.1"], usages, days)
        self.files[f"{PKI}/{kind}.key"] = key_pem(key)


@dataclass(frozen=True)
class Mistake:
    make: object
    """A function of the host that has the mistake, and of all hosts by name."""
    cause: str
    """The ID of the broken link; empty if etcd's own error names the cause."""
    words: str
    """A pattern for what the first screen must say."""
    hosts: tuple = ()
    """The hosts that have it; by default the last one."""
    founders: int = 3
    """How many members serve before the host is added; 3 at a first installation."""
    serves_alone: bool = False
    """Whether it founds a healthy cluster of its own, so that only the other hosts see the mistake."""

    @property
    def culprit(self):
        return self.hosts[-1] if self.hosts else "m2" if self.founders == 1 else "m3"

    def site(self):
        ca = Pki()
        hosts = {name: HostSetup(name, ca) for name in list(ADDRESSES)[: self.founders + 1]}
        if self.founders < 3:
            for host in hosts.values():
                host.settings["initial-cluster"] = cluster_of(*list(hosts)[: self.founders])
            hosts[self.culprit].settings |= {"initial-cluster": cluster_of(*hosts), "initial-cluster-state": "existing"}
        for name in self.hosts or [self.culprit]:
            self.make(hosts[name], hosts)
        return hosts


def setting(name, value):
    return lambda host, _: host.settings.update({name: value})


def _unknown_name(host, hosts):
    for other in hosts.values():
        if other is not host:
            del other.names[host.name]


def _neighbours_address(host, hosts):
    for other in hosts.values():
        other.names[host.name] = ADDRESSES["m2"]


def _plain_peers(host, _):
    for name in ("listen-peer-urls", "initial-advertise-peer-urls"):
        host.settings[name] = host.settings[name].replace("https", "http")
    host.settings["initial-cluster"] = host.settings["initial-cluster"].replace("https://m3", "http://m3")


def _lone_public_unit(host, hosts):
    """The only unit has a cloud's public address in all its URLs."""
    for name in ("m2", "m3"):
        hosts.pop(name, None)
    for name, value in host.settings.items():
        host.settings[name] = value.replace("//m1:", f"//{SPARE_ADDRESS}:").replace(ADDRESSES["m1"], SPARE_ADDRESS)
    host.settings["initial-cluster"] = f"m1=https://{SPARE_ADDRESS}:2380"


def _close_port(host, _):
    host.is_port_closed = True


def _server_profile(host, _):
    host.issue(usages=(SERVER,))


def _own_ca(host, _):
    ca = Pki(f"ca-{host.name}")
    host.files[f"{PKI}/ca.pem"] = ca.ca()
    for kind in ("server", "peer"):
        host.issue(kind, ca=ca)


def _misspelled_list(host, _):
    host.settings["inital-cluster"] = host.settings.pop("initial-cluster")


def _only_own_name(host, _):
    host.names = {host.name: "127.0.1.1"}


MISTAKES = {
    "unknown_name": Mistake(_unknown_name, "name-unresolved", "m3 does not resolve"),
    "neighbours_address": Mistake(_neighbours_address, "name-misresolved", "m3 resolves to 10.0.0.32"),
    "public_addresses": Mistake(
        setting("listen-peer-urls", f"https://{SPARE_ADDRESS}:2380"), "address-missing", "has the address", EVERYWHERE
    ),
    "loopback_peers": Mistake(
        setting("listen-peer-urls", "https://127.0.0.1:2380"), "peer-url-unserved", "LISTEN_PEER_URLS"
    ),
    "loopback_clients": Mistake(
        setting("listen-client-urls", "https://127.0.0.1:2379"), "client-url-unserved", "LISTEN_CLIENT_URLS"
    ),
    "copied_client_url": Mistake(
        setting("advertise-client-urls", "https://m2:2379"), "client-url-copied", "ADVERTISE_CLIENT_URLS"
    ),
    "copied_name": Mistake(setting("name", "m2"), "first-start", "name on .* must be m3"),
    "copied_file": Mistake(lambda host, hosts: host.settings.update(hosts["m2"].settings), "other-settings", "of m2"),
    "other_advertised_port": Mistake(
        setting("initial-advertise-peer-urls", "https://m3:2379"), "first-start", "INITIAL_ADVERTISE_PEER_URLS"
    ),
    "other_token": Mistake(setting("initial-cluster-token", "test"), "first-start", "initial-cluster-token"),
    "mistyped_list": Mistake(
        setting("initial-cluster", cluster_of(*ADDRESSES).replace("m1:2380", "m1:2830")),
        "first-start",
        r"ETCD_INITIAL_CLUSTER\)",
    ),
    "spaces_in_list": Mistake(
        setting("initial-cluster", cluster_of(*ADDRESSES).replace(",", ", ")), "first-start", "has spaces"
    ),
    "misspelled_list": Mistake(_misspelled_list, "first-start", "ETCD_INITAL_CLUSTER.*misspelled", serves_alone=True),
    "other_listen_port": Mistake(
        setting("listen-peer-urls", "https://10.0.0.33:2381"), "peer-url-unserved", "LISTEN_PEER_URLS"
    ),
    "plain_peers": Mistake(_plain_peers, "first-start", "http://m3:2380"),
    "firewall": Mistake(_close_port, "peer-port", "firewall"),
    "neighbours_certificate": Mistake(lambda host, _: host.issue(owner="m2"), "certificate-name", "not valid for m3"),
    "no_client_auth": Mistake(_server_profile, "certificate-usage", "clientAuth"),
    "other_ca": Mistake(lambda host, _: host.issue(ca=Pki("other")), "certificate-issuer", "CN=other"),
    "expired_certificate": Mistake(lambda host, _: host.issue(days=-1), "certificate-date", "expired"),
    "no_ca_file": Mistake(
        lambda host, _: host.settings.pop("peer-trusted-ca-file"), "ca-file", "peer-trusted-ca-file is not set"
    ),
    "wrong_key": Mistake(setting("peer-key-file", f"{PKI}/server.key"), "", "private key does not match"),
    "all_existing": Mistake(
        setting("initial-cluster-state", "existing"), "", "correct initial-cluster-state,", EVERYWHERE
    ),
    "lone_public_unit": Mistake(_lone_public_unit, "address-missing", "has the address", ("m1",)),
    "no_names": Mistake(_only_own_name, "name-unresolved", "m1 does not resolve", EVERYWHERE),
    "all_firewalls": Mistake(_close_port, "peer-port", "firewall", EVERYWHERE),
    "all_on_loopback": Mistake(
        setting("listen-peer-urls", "https://127.0.0.1:2380"), "peer-url-unserved", "LISTEN_PEER_URLS", EVERYWHERE
    ),
    "server_profile": Mistake(_server_profile, "certificate-usage", "clientAuth", EVERYWHERE),
    "a_ca_for_each": Mistake(_own_ca, "certificate-issuer", "is from a CA", EVERYWHERE),
    "joins_as_new": Mistake(setting("initial-cluster-state", "new"), "first-start", "must be existing", founders=2),
    "not_added": Mistake(lambda host, _: setattr(host, "added_url", ""), "not-added", "member add", founders=2),
    "lists_all_three": Mistake(
        setting("initial-cluster", cluster_of(*ADDRESSES)), "first-start", r"ETCD_INITIAL_CLUSTER\)", founders=1
    ),
    "added_with_wrong_port": Mistake(
        lambda host, _: setattr(host, "added_url", "https://m3:2830"), "other-peer-url", "m3:2830", founders=2
    ),
}


def _others_client_address(host, _):
    host.settings["listen-client-urls"] = "https://10.0.0.31:2379,https://127.0.0.1:2379"


def _swapped_ports(host, _):
    address = ADDRESSES[host.name]
    host.settings["listen-peer-urls"] = f"https://{address}:2381"
    host.settings["listen-client-urls"] = f"https://{address}:2378,https://127.0.0.1:2379"


def _public_listeners(host, _):
    for name in ("listen-peer-urls", "listen-client-urls"):
        host.settings[name] = host.settings[name].replace(ADDRESSES[host.name], SPARE_ADDRESS)


def _names_in_capitals(host, _):
    host.settings["name"] = host.name.upper()


def _plain_listener(host, _):
    host.settings["listen-peer-urls"] = host.settings["listen-peer-urls"].replace("https", "http")


def _default_token_and_loopback(host, _):
    del host.settings["initial-cluster-token"]
    host.settings["listen-peer-urls"] = "https://127.0.0.1:2380"


MISTAKES |= {
    "all_public_listeners": Mistake(_public_listeners, "address-missing", "has the address", EVERYWHERE),
    "all_names_in_capitals": Mistake(_names_in_capitals, "first-start", "name on .* must be m", EVERYWHERE),
    "all_plain_listeners": Mistake(_plain_listener, "peer-url-unserved", "LISTEN_PEER_URLS", EVERYWHERE),
    "all_on_other_ports": Mistake(_swapped_ports, "peer-url-unserved", "LISTEN_PEER_URLS", EVERYWHERE),
    "two_copied_addresses": Mistake(_others_client_address, "address-missing", "has the address", ("m2", "m3")),
    "misspelled_name": Mistake(setting("name", "m33"), "first-start", "name on .* must be m3"),
    "token_and_loopback": Mistake(_default_token_and_loopback, "peer-url-unserved", "LISTEN_PEER_URLS"),
    "joiner_on_public_address": Mistake(_public_listeners, "address-missing", "has the address", founders=2),
    "second_on_loopback": Mistake(
        setting("listen-peer-urls", "https://127.0.0.1:2380"), "peer-url-unserved", "LISTEN_PEER_URLS", founders=1
    ),
    "joiner_lists_only_itself": Mistake(
        setting("initial-cluster", cluster_of("m3")), "first-start", r"ETCD_INITIAL_CLUSTER\)", founders=2
    ),
}

NEED_THE_OPERATOR = {
    *("unknown_name", "neighbours_address", "no_names", "firewall", "all_firewalls"),
    *("other_ca", "a_ca_for_each", "wrong_key", "misspelled_list", "added_with_wrong_port", "lone_public_unit"),
}
"""balsadm edits no DNS and no firewall, and does not choose between two answers."""
