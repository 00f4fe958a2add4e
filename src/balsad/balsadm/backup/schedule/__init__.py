"""Scheduled backups and long-running services: systemd units, cron lines and Kubernetes manifests.

    job.py           what is scheduled: the command, its interval, and the environment that it needs
    requirements.py  variables and credentials of this session that an unattended command needs
    systemd.py       unit files, and their installation
    installed.py     the units that are installed, and whether they can run
    handshake.py     how an installer learns that the job itself has stored a backup
    cron.py          a crontab line
    kubernetes.py    a CronJob or Deployment with its Secret

A job may be installed on every host. The first scheduled backup to claim its time slot runs and the others exit.
"""
