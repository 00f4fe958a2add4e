# Alerts on backups, from the file that `--metrics-file` writes for node_exporter's textfile collector.
# They expect a full backup every hour, or every day with continuous backup.
# Several hosts may take backups, and their old files are still read. Only hosts that ran in the last two hours count,
# and for the number of keys only the host with the newest backup.
groups:
  - name: etcd-backups
    rules:
      - alert: EtcdBackupOld
        # Timestamps from a clock that is ahead are ignored.
        expr: |
          time() - max by (cluster) (balsad_backup_last_proven_timestamp_seconds <= time() + 300) > 3 * 3600
            unless on (cluster) time() - max by (cluster) (balsad_backup_changes_stored_timestamp_seconds) < 3 * 3600
          or time() - max by (cluster) (balsad_backup_last_proven_timestamp_seconds <= time() + 300) > 26 * 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }}: the newest verified backup is {{ $value | humanizeDuration }} old"
          action: "Run balsadm backup run to see why backups fail"

      - alert: EtcdBackupFails
        expr: |
          max by (cluster) (
            balsad_backup_last_run_success and balsad_backup_last_run_timestamp_seconds > time() - 2 * 3600
          ) == 0
        for: 90m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: backups fail on every host"
          action: "journalctl -u 'balsad-backup-*' on the members, or balsadm backup run"

      - alert: EtcdBackupShrank
        expr: |
          sum by (cluster) (
            balsad_backup_keys and topk by (cluster) (1, balsad_backup_last_proven_timestamp_seconds)
          ) < 0.5 * sum by (cluster) (
            balsad_backup_keys offset 1d and topk by (cluster) (1, balsad_backup_last_proven_timestamp_seconds offset 1d)
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: the backup has {{ $value | humanize }} keys, less than half of yesterday's"
          action: "If the deletion was not intended, list the keys with balsadm diff --from backup:ID and restore them with balsadm rollback"

      - alert: EtcdChangesNotStored
        expr: time() - max by (cluster) (balsad_backup_changes_stored_timestamp_seconds) > 60
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }}: no changes were stored for {{ $value | humanizeDuration }}"
          action: "Run balsadm status, and journalctl -u 'balsad-follow-*' -u 'balsad-guard-*' on the guards' hosts"

      - alert: EtcdBackupCopyBehind
        expr: |
          time() - max by (cluster) (balsad_backup_copy_last_proven_timestamp_seconds <= time() + 300) > 26 * 3600
          or time() - max by (cluster) (balsad_backup_copy_changes_stored_timestamp_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: the second backup target is {{ $value | humanizeDuration }} behind"
          action: "Run balsadm status to see why"

      - alert: EtcdBackupUnknown
        expr: absent(balsad_backup_last_proven_timestamp_seconds)
        for: 3h
        labels: {severity: warning}
        annotations:
          summary: "No backup metrics are collected"
          action: "Set --metrics-file of balsadm backup run to a file in node_exporter's --collector.textfile.directory"

  # `balsadm guard`, where the cluster file names a metrics-file.
  - name: etcd-guard
    rules:
      - alert: EtcdGuardGone
        # The timestamp no longer advances, or has disappeared with the last host.
        expr: |
          time() - max by (cluster) (balsad_guard_last_look_timestamp_seconds <= time() + 300) > 900
          or max by (cluster) (balsad_guard_last_look_timestamp_seconds offset 1h)
            unless on (cluster) max by (cluster) (balsad_guard_last_look_timestamp_seconds)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }}: no guard is checking the cluster"
          action: "systemctl status 'balsad-guard-*' on the members' hosts, or balsadm guard status"

      - alert: EtcdGuardStopped
        expr: |
          max by (cluster) (balsad_guard_stopped and balsad_guard_last_look_timestamp_seconds > time() - 900) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: an automatic repair failed, and the guard has suspended all repairs"
          action: "See balsadm guard status. After fixing the cause, run balsadm guard resume"
