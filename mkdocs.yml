site_name: balsad
site_dir: build/site
theme:
  name: readthedocs
  highlightjs: false  # It would be loaded from another site.
markdown_extensions:
  - toc:
      # The anchors that a repository browser gives to headings, Chinese ones included.
      slugify: !!python/name:markdown.extensions.toc.slugify_unicode
plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [src]
          options:
            docstring_style: null
            filters: ["!^_", "^__call__$", "^__init__$"]
            heading_level: 3
            inherited_members: true
            members_order: source
            merge_init_into_class: true
            show_bases: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
validation:
  omitted_files: warn
  unrecognized_links: warn
  anchors: warn
not_in_nav: "*.zh.md"
nav:
  - Overview: index.md
  - Tutorial: tutorial.md
  - How it works: how-it-works.md
  - 中文: index.zh.md
  - Set up:
      - guides/install.md
      - guides/run-cluster.md
      - guides/secure-server.md
      - guides/audit-log.md
  - Back up and monitor:
      - guides/backup.md
      - guides/bucket.md
      - guides/maintain-backups.md
      - guides/existing-snapshots.md
      - guides/scheduling.md
      - guides/guard.md
      - guides/alerts.md
      - guides/monitoring.md
      - guides/web-ui.md
  - Maintain:
      - guides/certificates.md
      - guides/secure.md
      - guides/membership.md
      - guides/change-addresses.md
      - guides/rolling-restart.md
      - guides/upgrade.md
      - guides/try-balsad.md
  - Repair:
      - guides/recover.md
      - guides/error-messages.md
      - guides/pods.md
      - guides/slow-cluster.md
      - guides/database-space.md
      - guides/deleted-keys.md
      - guides/restore.md
      - guides/merge.md
      - guides/patroni.md
      - guides/kubernetes-objects.md
      - guides/repair-by-hand.md
  - Python:
      - guides/python-client.md
      - guides/python-locks.md
      - guides/python-etcd3.md
      - guides/python-tests.md
      - reference/python-api.md
  - Reference:
      - reference/balsadm.md
      - reference/cluster-file.md
      - reference/situations.md
      - reference/situation-table.md
      - reference/repairs.md
      - reference/health.md
      - reference/operations.md
      - reference/hosts.md
      - reference/backups.md
      - reference/restore.md
      - reference/guard-actions.md
      - reference/pods.md
      - reference/installations.md
      - reference/times.md
      - reference/exit-codes.md
      - reference/environment.md
      - reference/server-flags.md
      - reference/metrics.md
      - reference/limits.md
      - reference/memory.md
      - reference/websockets.md
      - reference/differences.md
      - PERFORMANCE.md
      - compatibility.md
  - Internals:
      - ARCHITECTURE.md
      - internals/changes.md
      - internals/raft.md
      - internals/data-files.md
      - internals/backup-format.md
      - internals/guard.md
      - internals/releasing.md
