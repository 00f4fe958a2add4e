# promtool test rules backup.rules.test.yaml
rule_files: [backup.rules.yaml]
evaluation_interval: 5m
tests:
  - name: two hosts alternate, and the cluster is healthy
    interval: 5m
    input_series:
      # Time begins at 0: the last verified backup is never old.
      - {series: 'balsad_backup_last_proven_timestamp_seconds{cluster="prod", instance="a"}', values: 0+300x500}
      - {series: 'balsad_backup_last_proven_timestamp_seconds{cluster="prod", instance="b"}', values: 0x500}
      - {series: 'balsad_backup_last_run_success{cluster="prod", instance="a"}', values: 1x500}
      - {series: 'balsad_backup_last_run_success{cluster="prod", instance="b"}', values: 0x500}
      - {series: 'balsad_backup_last_run_timestamp_seconds{cluster="prod", instance="a"}', values: 0+300x500}
      - {series: 'balsad_backup_last_run_timestamp_seconds{cluster="prod", instance="b"}', values: 0+300x500}
      - {series: 'balsad_backup_keys{cluster="prod", instance="a"}', values: 1000+10x500}
    promql_expr_test:
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 40h, exp_samples: []}

  - name: backups fail, and the last one had few keys
    interval: 5m
    input_series:
      - {series: 'balsad_backup_last_proven_timestamp_seconds{cluster="prod", instance="a"}', values: 0x600}
      - {series: 'balsad_backup_last_run_success{cluster="prod", instance="a"}', values: 0x600}
      - {series: 'balsad_backup_last_run_timestamp_seconds{cluster="prod", instance="a"}', values: 0+300x600}
      - {series: 'balsad_backup_keys{cluster="prod", instance="a"}', values: 1000x290 400x300}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="EtcdBackupOld"}', value: 1}
          - {labels: '{alertname="EtcdBackupFails"}', value: 1}
          - {labels: '{alertname="EtcdBackupShrank"}', value: 1}

  - name: a host that makes no backups any more silences nothing
    interval: 5m
    input_series:
      - {series: 'balsad_backup_last_run_success{cluster="prod", instance="old"}', values: 1x600}
      - {series: 'balsad_backup_last_run_timestamp_seconds{cluster="prod", instance="old"}', values: 0x600}
      - {series: 'balsad_backup_last_proven_timestamp_seconds{cluster="prod", instance="old"}', values: 0x600}
      - {series: 'balsad_backup_keys{cluster="prod", instance="old"}', values: 1000x600}
      - {series: 'balsad_backup_last_run_success{cluster="prod", instance="new"}', values: 0x600}
      - {series: 'balsad_backup_last_run_timestamp_seconds{cluster="prod", instance="new"}', values: 0+300x600}
      - {series: 'balsad_backup_last_proven_timestamp_seconds{cluster="prod", instance="new"}', values: 0+300x600}
      - {series: 'balsad_backup_keys{cluster="prod", instance="new"}', values: 1000x290 400x300}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="EtcdBackupFails"}', value: 1}
          - {labels: '{alertname="EtcdBackupShrank"}', value: 1}

  - name: a host whose clock is a day ahead made the last backup
    interval: 5m
    input_series:
      - {series: 'balsad_backup_last_proven_timestamp_seconds{cluster="prod", instance="ahead"}', values: 86400x200}
      - {series: 'balsad_backup_last_proven_timestamp_seconds{cluster="prod", instance="b"}', values: 0x200}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="EtcdBackupOld"}', value: 1}

  - name: the follower of one cluster has ended, that of another moved to the next host
    interval: 1m
    input_series:
      - {series: 'balsad_backup_changes_stored_timestamp_seconds{cluster="prod", instance="a"}', values: 0+60x10 600x100}
      - {series: 'balsad_backup_changes_stored_timestamp_seconds{cluster="test", instance="a"}', values: 0+60x10 600x100}
      - {series: 'balsad_backup_changes_stored_timestamp_seconds{cluster="test", instance="b"}', values: 0+60x110}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="EtcdChangesNotStored", cluster="prod"}', value: 1}

  - name: no backup was ever reported
    interval: 5m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: 1x100}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="EtcdBackupUnknown"}', value: 1}

  - name: one guard of two is enough; a cluster whose guards have ended or vanished has none
    interval: 1m
    input_series:
      - {series: 'balsad_backup_last_proven_timestamp_seconds{cluster="prod", instance="a"}', values: 0+60x300}
      - {series: 'balsad_guard_last_look_timestamp_seconds{cluster="prod", instance="a"}', values: 0x300}
      - {series: 'balsad_guard_last_look_timestamp_seconds{cluster="prod", instance="b"}', values: 0+60x300}
      - {series: 'balsad_guard_stopped{cluster="prod", instance="a"}', values: 1x300}
      - {series: 'balsad_guard_last_look_timestamp_seconds{cluster="ended", instance="a"}', values: 0+60x30 1800x270}
      - {series: 'balsad_guard_last_look_timestamp_seconds{cluster="vanished", instance="a"}', values: 0+60x100 _x200}
      - {series: 'balsad_guard_last_look_timestamp_seconds{cluster="stopped", instance="a"}', values: 0+60x300}
      - {series: 'balsad_guard_stopped{cluster="stopped", instance="a"}', values: 1x300}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 130m
        exp_samples:
          - {labels: '{alertname="EtcdGuardGone", cluster="ended"}', value: 1}
          - {labels: '{alertname="EtcdGuardGone", cluster="vanished"}', value: 1}
          - {labels: '{alertname="EtcdGuardStopped", cluster="stopped"}', value: 1}

  - name: a daily full backup is enough while changes are archived, but not an older one
    interval: 1m
    input_series:
      - {series: 'balsad_backup_last_proven_timestamp_seconds{cluster="prod"}', values: 0x1700}
      - {series: 'balsad_backup_changes_stored_timestamp_seconds{cluster="prod"}', values: 0+60x1700}
      - {series: 'balsad_guard_last_look_timestamp_seconds{cluster="prod"}', values: 0+60x1700}
    promql_expr_test:
      - {expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 25h, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 27h
        exp_samples:
          - {labels: '{alertname="EtcdBackupOld"}', value: 1}

  - name: a second target that stops is reported, although the first is up to date
    interval: 1m
    input_series:
      - {series: 'balsad_backup_last_proven_timestamp_seconds{cluster="prod"}', values: 0+60x30}
      - {series: 'balsad_backup_changes_stored_timestamp_seconds{cluster="prod"}', values: 0+60x30}
      - {series: 'balsad_backup_copy_last_proven_timestamp_seconds{cluster="prod"}', values: 0x30}
      - {series: 'balsad_backup_copy_changes_stored_timestamp_seconds{cluster="prod"}', values: 0x30}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="EtcdBackupCopyBehind"}', value: 1}
