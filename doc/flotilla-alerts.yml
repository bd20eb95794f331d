# Alerts for Prometheus: list this file under rule_files. Scrape every node, in a job whose name begins
# with "flotilla" (security.md). 'flotilla status' explains each problem, and says what to do.
groups:
  - name: flotilla
    rules:
      - alert: FlotillaNodeDown
        expr: up{job=~"flotilla.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }}: the node does not answer, or the token or authority has ended"}
      - alert: FlotillaNoLeader
        expr: flotilla_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }}: there is no leader"}
      - alert: FlotillaWritesFail
        expr: flotilla_writes_work == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }}: writes do not work"}
      - alert: FlotillaNotReady
        expr: flotilla_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: the node is not ready"}
      - alert: FlotillaNotWell
        expr: flotilla_well == 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: the node has a problem"}
      - alert: FlotillaNoNodeMayFail
        expr: flotilla_nodes_may_fail == 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: writes stop if one more node fails"}
      - alert: FlotillaSick
        expr: flotilla_sick{cause!="lacks_pages"} > 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: node {{ $labels.id }} has the problem {{ $labels.cause }}"}
      - alert: FlotillaLacksPages
        expr: flotilla_sick{cause="lacks_pages"} > 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: node {{ $labels.id }} still lacks pages"}
      - alert: FlotillaDatabaseSick
        expr: flotilla_databases_sick > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: a replica is sick"}
      - alert: FlotillaDiskLow
        expr: flotilla_disk_low > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }}: the disk is almost full"}
      - alert: FlotillaCorruptPage
        expr: increase(flotilla_corrupt_pages_total[1h]) > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: a page was corrupt on the disk"}
      - alert: FlotillaProgramDown
        expr: flotilla_program_running == 0 unless flotilla_program_stopped == 1
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }}: {{ $labels.program }} runs nowhere"}
      - alert: FlotillaProgramWithoutStandby
        expr: flotilla_program_standbys == 0 unless flotilla_program_stopped == 1
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: no node stands by for {{ $labels.program }}"}
      - alert: FlotillaProgramFails
        expr: flotilla_program_failed_standbys > 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: {{ $labels.program }} has kept failing on a node"}
      - alert: FlotillaDrained
        expr: flotilla_lame_duck > 0
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: the node is still drained"}
      - alert: FlotillaWritersWait
        expr: flotilla_waiting > 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: writers keep waiting for a lock"}
      - alert: FlotillaWritersRefused
        expr: increase(flotilla_buffer_refused_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: writers are refused, because too many wait"}
      - alert: FlotillaUnknownOutcomes
        expr: increase(flotilla_txn_total{result="unknown"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: commits keep ending with an unknown outcome"}
      - alert: FlotillaLateCommits
        expr: increase(flotilla_late_commits_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: a program keeps writing without its lease"}
      - alert: FlotillaArchiveFails
        expr: flotilla_archive_failing > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }}: the archive cannot be written"}
      - alert: FlotillaArchiveBehind
        expr: flotilla_archive_behind_seconds > 900
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: the archive is over 15 minutes behind"}
      - alert: FlotillaArchiveLostFiles
        expr: increase(flotilla_archive_losses_total[1h]) > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: files have vanished from the archive"}
      - alert: FlotillaCertificateExpires
        expr: flotilla_certificate_expires_seconds - time() < 30 * 86400
          unless flotilla_certificate_expires_seconds == flotilla_authority_expires_seconds
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: the node's certificate has less than 30 days left"}
      - alert: FlotillaAuthorityExpires
        expr: flotilla_authority_expires_seconds - time() < 90 * 86400
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }}: the cluster's authority has less than 90 days left"}
