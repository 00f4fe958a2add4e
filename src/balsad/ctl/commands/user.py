"""`etcdctl user`. Source: etcdctl user_command.go."""

from __future__ import annotations

from balsad.ctl.console import EXIT_BAD_ARGS, Failure, expect
from balsad.ctl.context import Context


def add(context: Context, args: list[str]) -> None:
    expect(args, 1, "user add command requires user name as its argument")
    user, password = args[0], ""
    no_password = context.flags.on("no-password")
    if not no_password:
        password = context.flags.text("new-user-password")
        if not password:
            name, colon, inline = user.partition(":")
            if colon:
                user, password = name, inline
                if not user:
                    raise Failure(EXIT_BAD_ARGS, "empty user name is not allowed")
            else:
                password = _new_password(context, user)
    client = context.client()
    response = context.call(client.auth.user_add(user, password, no_password=no_password))
    context.printer.change(f"User {user} created", response)


def _new_password(context: Context, user: str) -> str:
    from balsad.ctl.password import ask_twice, read_phrase

    if context.flags.on("interactive"):
        return ask_twice(context.console, user)
    return read_phrase()


def delete(context: Context, args: list[str]) -> None:
    expect(args, 1, "user delete command requires user name as its argument")
    client = context.client()
    context.printer.change(f"User {args[0]} deleted", context.call(client.auth.user_delete(args[0])))


def get(context: Context, args: list[str]) -> None:
    expect(args, 1, "user get command requires user name as its argument")
    client = context.client()
    response = context.call(client.auth.user_get(args[0]))
    if not context.flags.on("detail"):
        roles = "".join(f" {role}" for role in response.roles)
        context.printer.sentence(f"User: {args[0]}\nRoles:{roles}", response)
        return
    context.console.print(f"User: {args[0]}")
    for role in response.roles:
        context.console.print("")
        context.printer.role_get(role, context.call(client.auth.role_get(role)))


def list_users(context: Context, args: list[str]) -> None:
    expect(args, 0, "user list command requires no arguments")
    client = context.client()
    context.printer.user_list(context.call(client.auth.user_list()))


def passwd(context: Context, args: list[str]) -> None:
    expect(args, 1, "user passwd command requires user name as its argument")
    password = _new_password(context, args[0])
    client = context.client()
    context.printer.change("Password updated", context.call(client.auth.user_change_password(args[0], password)))


def grant_role(context: Context, args: list[str]) -> None:
    expect(args, 2, "user grant command requires user name and role name as its argument")
    client = context.client()
    user, role = args
    response = context.call(client.auth.user_grant_role(user, role))
    context.printer.change(f"Role {role} is granted to user {user}", response)


def revoke_role(context: Context, args: list[str]) -> None:
    expect(args, 2, "user revoke-role requires user name and role name as its argument")
    client = context.client()
    user, role = args
    response = context.call(client.auth.user_revoke_role(user, role))
    context.printer.change(f"Role {role} is revoked from user {user}", response)
