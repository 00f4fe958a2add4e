"""Another cluster on the same thread hosts, with the same member names and program. balsadm must never change it."""

from tests.kit.random_operator.oracle import Oracle, RequestFailed
from tests.kit.waiting import wait_for_success


class Neighbour:
    def __init__(self, hosts):
        peer_urls = {host.name: f"http://{host.address}:2480" for host in hosts}
        settings = {"initial-cluster": ",".join(f"{name}={url}" for name, url in peer_urls.items())}
        settings |= {"heartbeat-interval": 1000, "election-timeout": 5000}
        self.services = {
            host.name: host.install_neighbour(f"http://{host.address}:2479", peer_urls[host.name], settings)
            for host in hosts
        }
        self._oracle = Oracle(self.services, None, 2479)
        for address in self._oracle.addresses():
            wait_for_success(lambda at=address: self._oracle.write(at), (RequestFailed,), interval_s=1)
        self._data = self._read_data()
        self.accept_settings()

    def accept_settings(self):
        """After the test itself has replaced the program."""
        self._settings = self._read_settings()

    def check_settings(self):
        assert self._read_settings() == self._settings, "the neighbour's settings, program or process have changed"

    def check_data(self):
        if any((service.host.root / "moved").exists() for service in self.services.values()):
            return  # it listens at the address that its host has lost, so only `check_settings` can observe it
        assert self._read_data() == self._data, "the neighbour's data or members have changed"

    def _read_settings(self):
        return [
            (service.settings(), service.host.read(service.settings()[0]), service.process())
            for service in self.services.values()
        ]

    def _read_data(self):
        def read(address):
            header = self._oracle.call(address, "kv/range", key="AA==")["header"]
            leases = sorted(lease["ID"] for lease in self._oracle.call(address, "lease/leases").get("leases", ()))
            members = sorted((member["ID"], member["peerURLs"]) for member in self._oracle.members([address]))
            return header["cluster_id"], header["revision"], self._oracle.rows(address), leases, members

        return wait_for_success(lambda: list(map(read, self._oracle.addresses())), (RequestFailed,), interval_s=1)
