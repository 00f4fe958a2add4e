"""Selects the function that carries out an action. Each is imported on use, because a repair should begin at once."""

from __future__ import annotations

from balsad.balsadm.invocation.launcher import Launcher
from balsad.balsadm.survey.table import actions


def carry_out(launcher: Launcher, action: actions.Operate) -> None:
    """Plan the action, have it confirmed, and run it. Raises Problem; Done after a dry run."""
    match action:
        case actions.RecoverMember():
            from balsad.balsadm.invocation.repairs.member import recover_member

            recover_member(launcher, action)
        case actions.Rebuild():
            from balsad.balsadm.invocation.repairs.rebuild import rebuild_cluster

            rebuild_cluster(launcher, action)
        case actions.RecoverSpace():
            from balsad.balsadm.invocation.repairs.space import recover_space

            recover_space(launcher, action)
        case actions.Resume():
            from balsad.balsadm.invocation.repairs.interrupted import resume_operation

            resume_operation(launcher)
        case actions.Abandon():
            from balsad.balsadm.invocation.repairs.interrupted import abandon_operation

            abandon_operation(launcher)
        case actions.RenewCertificates():
            from balsad.balsadm.invocation.repairs.certificates import renew_certificates

            renew_certificates(launcher, action)
        case actions.MoveToTls():
            from balsad.balsadm.invocation.repairs.secure import move_to_tls

            move_to_tls(launcher, action)
        case actions.UnsetForce():
            from balsad.balsadm.invocation.repairs.restart import restart_members

            restart_members(launcher, [action.member], {"force-new-cluster": None})
        case actions.CorrectSettings():
            from balsad.balsadm.invocation.repairs.restart import correct_settings

            correct_settings(launcher, action)
        case actions.AddOnHost():
            from balsad.balsadm.invocation.repairs.membership import add_member

            add_member(launcher, action)
        case actions.RemoveLost():
            from balsad.balsadm.invocation.repairs.membership import remove_member

            remove_member(launcher, action.member, is_gone=True)
        case actions.MoveToAddress():
            from balsad.balsadm.invocation.repairs.membership import move_member

            move_member(launcher, action)
        case _:
            raise AssertionError(action)
