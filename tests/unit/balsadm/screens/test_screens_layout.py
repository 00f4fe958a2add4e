"""The parts of a report have a fixed order, whenever the command learns of them."""

from balsad.balsadm.output.report import Detail, NextStep, Report
from balsad.balsadm.texts import Note


def test_order_of_parts(screen):
    retry = NextStep(Note("otherwise.blocked", {}), "balsadm doctor")
    shown = screen("balsadm recover member n3")
    shown.show(Report(next_steps=[retry], cost=[Note("loss.none", {}), Detail(Note("state-loss.none", {}))]))
    shown.show(Report(situation=[Note("member.new", {"name": "n3"})]))
    shown.confirm(Note("step.add-member", {"member": "n3"}), Note("step.promote", {"member": "n3"}))
    shown.show(Report(result=[Note("restart.revived", {"members": "n3"})], next_steps=[retry])).check()
