"""Backups. A package imports only from the rows below its own.

    protection                               what `protect` decides, and whether that still holds
    schedule                                 the jobs that run unattended
    full, changes                            take a full backup; store every change
    verification                             build a db file from stored files, and check them
    configuration                            the policy and the local state, as they apply to one target
    restore_points, coordination, members    what can be restored; which host writes; reading the cluster
    catalog                                  what a target has
    formats                                  the stored files, as bytes and values
    targets                                  directories, object stores and SFTP behind one interface

The format is described in docs/internals/backup-format.md. Some modules need optional packages, so these packages
import none of their modules.
"""
