"""`python -m tests.kit.programs.plain_command ARGUMENTS...`: balsadm, for the fork server."""

from balsad.balsadm.cli import main

if __name__ == "__main__":
    main()
