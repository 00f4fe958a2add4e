"""Counts what the hosts are asked."""

from balsad.balsadm.hosts.transport.machine import Machine


def count_inspections(monkeypatch):
    """Return a list that grows whenever a host is asked what runs on it, and what is installed."""
    inspections, ask = [], Machine.ask

    def count_and_ask(machine, facts):
        inspections.extend(fact for fact in facts if "probe_host" in fact.command.name)
        return ask(machine, facts)

    monkeypatch.setattr(Machine, "ask", count_and_ask)
    return inspections
