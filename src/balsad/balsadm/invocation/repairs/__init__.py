"""Plans and runs the actions of the table of situations. `balsadm recover` and the subcommands call the same functions.

Each takes a `Launcher`, which has the survey, and the action. It reads only the flags that no diagnosis decides, such
as --timeout or --ca-key. All raise Problem.
"""
