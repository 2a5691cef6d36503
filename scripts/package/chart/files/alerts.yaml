# Generated from docs/monitoring/alerts.yaml: make chart CHART=-update
# Prometheus alerts for a phonond cluster. The scrape job must be named phonond. Each alert has a first action.
#
# Every alert gets the label phonond_cluster from instance:phonond_cluster:info, before it combines the series of several
# nodes. Otherwise a healthy cluster would hide another's faults. The label cluster is your own, and optional.
groups:
  - name: phonond
    rules:
      # Remembers a node's cluster while the node is down, for as long as it is a target.
      - record: instance:phonond_cluster:last_seen
        expr: |
          max by (job, cluster, instance, phonond_cluster) (timestamp(phonond_cluster_info))
          or (last_over_time(instance:phonond_cluster:last_seen[1d]) and on (job, cluster, instance) up)

      # Exactly one series for each node. If a node has never reported its cluster, its label cluster or job stands in.
      - record: instance:phonond_cluster:info
        expr: |
          group by (job, cluster, instance, phonond_cluster) (
            topk by (job, cluster, instance) (1, instance:phonond_cluster:last_seen)
            or on (job, cluster, instance) label_replace(
              label_replace(
                group by (job, cluster, instance) (up{job="phonond"} or {__name__=~"phonond_.+", le=""}),
                "phonond_cluster", "$1", "job", "(.+)"
              ),
              "phonond_cluster", "$1", "cluster", "(.+)"
            )
          )

      # Remembers an expired certificate even if it keeps Prometheus from scraping the node.
      - record: instance:phonond_certificate_end_timestamp_seconds:expired
        expr: last_over_time(phonond_certificate_end_timestamp_seconds{use=~"nodes|nodes_ca|clients"}[1d]) < time()

      - alert: PhonondCertificateExpired
        # One node's certificate does not explain an outage, so the label nodes tells Alertmanager whether several have expired.
        expr: |
          label_replace(
            instance:phonond_certificate_end_timestamp_seconds:expired
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
            and on (phonond_cluster, use) count by (phonond_cluster, use) (
              instance:phonond_certificate_end_timestamp_seconds:expired
              * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
            ) > 1,
            "nodes", "several", "", ""
          ) or on (phonond_cluster, use) (
            instance:phonond_certificate_end_timestamp_seconds:expired
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
          )
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: The {{ $labels.use }} certificate of {{ $labels.instance }} has expired: new connections fail"
          action: "Replace the file; no restart is needed. See Rotation in docs/operate/security.md. Do not recover any group."

      - alert: PhonondNodeDown
        expr: |
          (up{job="phonond"} == 0)
          * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: {{ $labels.instance }} is down"
          action: "Restart the node with its data directory. Until then, restart no other node."

      - alert: PhonondNodeNotReady
        expr: |
          (phonond_ready == 0)
          * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: {{ $labels.instance }} is running but not ready"
          action: "Run phononctl status for the reason. Until it is ready, restart no other node."

      - alert: PhonondNodeNotServing
        expr: |
          (phonond_serving == 0)
          * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: {{ $labels.instance }} is running but not serving clients"
          action: "Run phononctl status on that node: a group is unreachable, clients are paused or at maxclients, or the node is starting."

      - alert: PhonondLinkRelayed
        expr: |
          max without (via) (
            phonond_link_down_seconds{via!=""}
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
          )
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: The link from {{ $labels.instance }} to {{ $labels.peer }} drops {{ $labels.drops }} packets; another node relays its traffic"
          action: "Check the network between them, or its MTU if only large packets are lost. phononctl status names the relay."

      - alert: PhonondLinkDown
        # Only links to nodes that are scraped and have opened their replicas: a node that is down is not a failed link.
        # Nor is an expired certificate at either end.
        expr: |
          (phonond_link_down_seconds{via=""} unless on (job, cluster, instance) instance:phonond_certificate_end_timestamp_seconds:expired{use=~"nodes.*"})
          * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
          and on (phonond_cluster, peer) label_replace(
            (
              phonond_info and on (job, cluster, instance) phonond_group_term
              unless on (job, cluster, instance) instance:phonond_certificate_end_timestamp_seconds:expired{use=~"nodes.*"}
            )
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info,
            "peer", "$1", "node", "(.+)"
          )
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: The link from {{ $labels.instance }} to {{ $labels.peer }} {{ if eq $labels.drops \"large\" }}drops large packets{{ else }}fails{{ end }}, and no node relays its traffic"
          action: "Both nodes are running: check their logs for rejected certificates, and the network between them, or its MTU if only large packets are lost. Do not recover any group."

      - alert: PhonondGroupWithoutLeader
        # Ask all replicas: the leader's own series can be missing just because it is not scraped.
        expr: |
          max by (job, cluster, phonond_cluster, group) (
            phonond_group_has_leader
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
          ) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: Group {{ $labels.group }} has no leader: its keys are unavailable"
          action: "Run phononctl status to see which nodes to start, or how to recover without them."

      - alert: PhonondGroupNotWritable
        expr: |
          max by (job, cluster, phonond_cluster, group) (
            phonond_group_writable
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
          ) == 0 unless on (phonond_cluster) (
            (phonond_restoring == 1)
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
          )
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: Group {{ $labels.group }} is read-only"
          action: "Run phononctl status. Free memory or disk space on the nodes that it names, or start them."

      - alert: PhonondRestoreUnfinished
        expr: |
          max by (job, cluster, phonond_cluster) (
            phonond_restoring
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
          ) == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: A restore has been running for ten minutes or was interrupted: clients may get LOADING"
          action: "Run phononctl status for the current step and the command that finishes it."

      - alert: PhonondGoalNotMet
        expr: |
          max without (instance) (
            phonond_group_goal_met
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
          ) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: Group {{ $labels.group }} does not meet the survival goal{{ range $i, $f := printf \"max by (failure) (phonond_group_fatal_failure{group=%q} and on (job, cluster, instance) instance:phonond_cluster:info{phonond_cluster=%q})\" $labels.group $labels.phonond_cluster | query | sortByLabel \"failure\" }}{{ if $i }} or{{ else }}: it would stop without{{ end }} {{ $f.Labels.failure }}{{ end }}"
          action: "Run phononctl status for the unhealthy voters, and whether repair will replace them. Restart no other node."

      - alert: PhonondGroupWithoutSpare
        expr: |
          max by (job, cluster, phonond_cluster, group) (
            phonond_group_spare_voters
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
          ) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: Group {{ $labels.group }} is degraded: one more failure loses quorum"
          action: "Run phononctl status to find the unhealthy voter. Restart no other node."

      - alert: PhonondReplicaSilent
        expr: |
          (phonond_group_peer_contact_seconds > 60)
          * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: The replica of group {{ $labels.group }} on {{ $labels.peer }} has been unreachable for a minute"
          action: "Check that node and its network. The group tolerates fewer failures."

      - alert: PhonondReplicaBehind
        expr: |
          (phonond_group_peer_lag_entries > 10000)
          * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: The replica of group {{ $labels.group }} on {{ $labels.peer }} lags by {{ $value }} entries"
          action: "Check the disk and the network of that node."

      - alert: PhonondLeadersChangeOften
        expr: |
          sum by (job, cluster, phonond_cluster, group) (
            increase(phonond_group_elected_total[15m])
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
          ) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: Group {{ $labels.group }} has had {{ $value | humanize }} leaders in 15 minutes"
          action: "Compare raft.election_timeout with the round trips between regions (phononctl regions), and look for overloaded nodes."

      - alert: PhonondSlowDisk
        expr: |
          (phonond_disk_slow == 1)
          * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: The disk of {{ $labels.instance }} is slow enough to stall any group that depends on it"
          action: "Check for other users of the disk, or replace it. Run phononctl node may-restart before restarting any node."

      - alert: PhonondDiskLow
        expr: |
          (phonond_disk_level > 0)
          * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: The disk of {{ $labels.instance }} has only {{ with printf \"phonond_disk_free_bytes{instance=%q} and on (job, cluster, instance) instance:phonond_cluster:info{phonond_cluster=%q}\" $labels.instance $labels.phonond_cluster | query }}{{ . | first | value | humanize1024 }}B{{ end }} left"
          action: "Free disk space: the node rejects commands that need more."

      - alert: PhonondMemoryAlmostFull
        expr: |
          (phonond_memory_limit_bytes > 0 and phonond_memory_used_bytes > 0.9 * phonond_memory_limit_bytes)
          * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: {{ $labels.instance }} uses over 90% of max_memory"
          action: "At the limit, writes fail with OOM. Delete keys, close leaked sessions (phononctl sessions), or raise the limit on all nodes."

      - alert: PhonondMemoryFull
        expr: |
          (phonond_memory_full == 1)
          * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
        for: 15s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: {{ $labels.instance }} is above max_memory: a group that it leads, or is elected to lead, rejects writes"
          action: "Run phononctl status for what to free, or raise the limit on all nodes."

      - alert: PhonondCertificateEnds
        expr: |
          (phonond_certificate_end_timestamp_seconds - time() < 14 * 86400)
          * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: The {{ $labels.use }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "{{ if match \"_ca$\" $labels.use }}This is a CA or an intermediate: phononctl status names it. See Rotation in docs/operate/security.md.{{ else }}Replace the file; no restart is needed.{{ end }}"

      - alert: PhonondClockWrong
        expr: |
          (abs(phonond_clock_ahead_seconds) > 0.5)
          * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}"
          action: "Run NTP on that node. phononctl clock compares all clocks."

      - alert: PhonondTimeWrong
        expr: |
          (abs(phonond_group_time_ahead_seconds) > 0.5)
          * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: The wall time of group {{ $labels.group }} is off by {{ $value | humanizeDuration }}"
          action: "Run phononctl clock set --dry-run to preview the correction."

      - alert: PhonondBackupOld
        # A day, and two hours for retries and daylight saving time. The timestamp is 0 until a backup has succeeded.
        expr: |
          max by (job, cluster, phonond_cluster) (
            phonond_last_backup_timestamp_seconds
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
          ) < time() - 26 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: {{ if $value }}The last successful backup was at {{ $value | humanizeTimestamp }}{{ else }}No backup has ever succeeded{{ end }}"
          action: "Run phononctl status for why the last nightly backup failed, or journalctl -u phonond-backup on the nodes. Without that timer, run phononctl backup FILE."

      - alert: PhonondBackupNotUploaded
        expr: |
          min by (job, cluster, phonond_cluster) (
            phonond_backups_not_uploaded
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
          ) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: The nightly backups are not uploaded, so they are lost together with the cluster"
          action: "Set backup.upload to a command that copies the file elsewhere."

      - alert: PhonondMirrorLate
        expr: |
          (phonond_mirror_lag_seconds > 300 or phonond_mirror_ok == 0)
          * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: The mirror of group {{ $labels.group }} on {{ $labels.instance }} is lagging or failing"
          action: "Run phononctl mirror status. If the state is stale, the node may be partitioned from the group's leader."

      - alert: PhonondDeadlock
        expr: |
          (phonond_deadlocks > 0)
          * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: Clients wait for each other's locks"
          action: "phononctl locks names them. Close one of their sessions, or force one of the locks."

      # Only a group's leader reports its records. Without the instance, these alerts last through a leader change.
      - alert: PhonondDeadLetters
        expr: |
          max without (instance) (
            phonond_dead_letters
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: Group {{ $labels.group }} has dead letters ({{ $value }}), which are not stored until they are retried"
          action: "phononctl records --state dead shows the errors. After fixing their cause, run phononctl records retry --all, but check your database first: a retried record is stored after newer ones, and twice if a failed attempt has committed."

      - alert: PhonondRecordsFailing
        expr: |
          max without (instance) (
            phonond_failing_resources
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
          ) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: Workers keep failing to store records of group {{ $labels.group }}"
          action: "phononctl records --failing shows the errors. A MISMATCH names its cure. Otherwise check the database that the workers write to."

      - alert: PhonondCompletionLate
        expr: |
          max without (instance) (
            phonond_oldest_completion_seconds
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
          ) > 300
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: A completion in group {{ $labels.group }} has waited {{ $value | humanizeDuration }} to be stored"
          action: "phononctl records lists the oldest records first. One that stays ready needs a running worker of its type."

      - alert: PhonondRecordOld
        # Keep the threshold above your workers' longest hard timeout. Python's default is 30 minutes.
        expr: |
          max without (instance) (
            phonond_oldest_record_seconds
            * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
          ) > 3600
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: Updates that were merged {{ $value | humanizeDuration }} ago in group {{ $labels.group }} are not stored"
          action: "phononctl records lists the oldest records first. phononctl records retry RESOURCE GENERATION ends an open one."

      - alert: PhonondClientsRefused
        expr: |
          (increase(phonond_client_connections_total{outcome="refused"}[5m]) > 0)
          * on (job, cluster, instance) group_left (phonond_cluster) instance:phonond_cluster:info
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.phonond_cluster }}: {{ $labels.instance }} is rejecting connections"
          action: "Either resp.max_clients is reached, or remote clients connect to a node that has no password."
