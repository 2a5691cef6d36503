# Prometheus alerts for a phonond cluster. The scrape job must be named phonond. Each alert has a first action.
groups:
  - name: phonond
    rules:
      - alert: PhonondNodeDown
        expr: up{job="phonond"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is down"
          action: "Restart the node with its data directory. Until then, restart no other node."

      - alert: PhonondNodeNotReady
        expr: phonond_ready == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running but not ready"
          action: "Run phononctl status for the reason. Until it is ready, restart no other node."

      - alert: PhonondNodeNotServing
        expr: phonond_serving == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is running but not serving clients"
          action: "Run phononctl status on that node: a group is unreachable, clients are paused or at maxclients, or the node is starting."

      - alert: PhonondLinkRelayed
        expr: max without (via) (phonond_link_down_seconds{via!=""})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The link from {{ $labels.instance }} to {{ $labels.peer }} drops {{ $labels.drops }} packets; another node relays its traffic"
          action: "Check the network between them, or its MTU if only large packets are lost. phononctl status names the relay."

      - alert: PhonondLinkDown
        # Only links to nodes that are scraped and have opened their replicas: a node that is down is not a failed link.
        expr: >
          phonond_link_down_seconds{via=""}
          and on (job, peer) label_replace(phonond_info and on (job, instance) phonond_group_term, "peer", "$1", "node", "(.+)")
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The link from {{ $labels.instance }} to {{ $labels.peer }} drops {{ $labels.drops }} packets, and no node relays its traffic"
          action: "Both nodes are running: check the network between them, or its MTU if only large packets are lost. Do not recover any group."

      - alert: PhonondGroupWithoutLeader
        # Ask all replicas: the leader's own series can be missing just because it is not scraped.
        expr: max by (group) (phonond_group_has_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} has no leader: its keys are unavailable"
          action: "Run phononctl status to see which nodes to start, or how to recover without them."

      - alert: PhonondGroupNotWritable
        expr: max by (group) (phonond_group_writable) == 0 unless on () max(phonond_restoring) == 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} is read-only"
          action: "Run phononctl status. Free memory or disk space on the nodes that it names, or start them."

      - alert: PhonondRestoreUnfinished
        expr: max(phonond_restoring) == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "A restore has been running for ten minutes or was interrupted: clients may get LOADING"
          action: "Run phononctl status for the current step and the command that finishes it."

      - alert: PhonondGoalNotMet
        expr: max without (instance) (phonond_group_goal_met) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} does not meet the survival goal{{ range $i, $f := printf \"max by (failure) (phonond_group_fatal_failure{group='%s'})\" $labels.group | query | sortByLabel \"failure\" }}{{ if $i }} or{{ else }}: it would stop without{{ end }} {{ $f.Labels.failure }}{{ end }}"
          action: "Run phononctl status for the unhealthy voters, and whether repair will replace them. Restart no other node."

      - alert: PhonondGroupWithoutSpare
        expr: max by (group) (phonond_group_spare_voters) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} is degraded: one more failure loses quorum"
          action: "Run phononctl status to find the unhealthy voter. Restart no other node."

      - alert: PhonondReplicaSilent
        expr: phonond_group_peer_contact_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The replica of group {{ $labels.group }} on {{ $labels.peer }} has been unreachable for a minute"
          action: "Check that node and its network. The group tolerates fewer failures."

      - alert: PhonondReplicaBehind
        expr: phonond_group_peer_lag_entries > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The replica of group {{ $labels.group }} on {{ $labels.peer }} lags by {{ $value }} entries"
          action: "Check the disk and the network of that node."

      - alert: PhonondLeadersChangeOften
        expr: sum by (group) (increase(phonond_group_elected_total[15m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} has had {{ $value | humanize }} leaders in 15 minutes"
          action: "Compare raft.election_timeout with the round trips between regions (phononctl regions), and look for overloaded nodes."

      - alert: PhonondSlowDisk
        expr: phonond_disk_slow == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow enough to stall any group that depends on it"
          action: "Check for other users of the disk, or replace it. Run phononctl node may-restart before restarting any node."

      - alert: PhonondDiskLow
        expr: phonond_disk_level > 0
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} has only {{ with printf \"phonond_disk_free_bytes{instance='%s'}\" $labels.instance | query }}{{ . | first | value | humanize1024 }}B{{ end }} left"
          action: "Free disk space: the node rejects commands that need more."

      - alert: PhonondMemoryAlmostFull
        expr: phonond_memory_limit_bytes > 0 and phonond_memory_used_bytes > 0.9 * phonond_memory_limit_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses over 90% of max_memory"
          action: "At the limit, writes fail with OOM. Delete keys, or raise the limit on all nodes."

      - alert: PhonondMemoryFull
        expr: phonond_memory_full == 1
        for: 15s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is above max_memory: a group that it leads, or is elected to lead, rejects writes"
          action: "Delete keys, or raise the limit on all nodes."

      - alert: PhonondCertificateEnds
        expr: phonond_certificate_end_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.use }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "Replace the file; no restart is needed."

      - alert: PhonondClockWrong
        expr: abs(phonond_clock_ahead_seconds) > 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}"
          action: "Run NTP on that node. phononctl clock compares all clocks."

      - alert: PhonondTimeWrong
        expr: abs(phonond_group_time_ahead_seconds) > 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The wall time of group {{ $labels.group }} is off by {{ $value | humanizeDuration }}"
          action: "Run phononctl clock set --dry-run to preview the correction."

      - alert: PhonondBackupOld
        expr: time() - max(phonond_last_backup_timestamp_seconds) > 2 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The last backup is more than two days old"
          action: "phononctl backup FILE"

      - alert: PhonondMirrorLate
        expr: phonond_mirror_lag_seconds > 300 or phonond_mirror_ok == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The mirror of group {{ $labels.group }} on {{ $labels.instance }} is lagging or failing"
          action: "Run phononctl mirror status. If the state is stale, the node may be partitioned from the group's leader."

      - alert: PhonondDeadlock
        expr: phonond_deadlocks > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Clients wait for each other's locks"
          action: "phononctl locks names them. Close one of their sessions, or force one of the locks."

      # Only a group's leader reports its records. Without the instance, these alerts last through a leader change.
      - alert: PhonondDeadLetters
        expr: max without (instance) (phonond_dead_letters) > 0
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} has dead letters ({{ $value }}), which are not stored until they are retried"
          action: "phononctl records --state dead shows the errors. After fixing their cause, run phononctl records retry --all."

      - alert: PhonondRecordsFailing
        expr: max without (instance) (phonond_failing_resources) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Workers keep failing to store records of group {{ $labels.group }}"
          action: "phononctl records --failing shows the errors. Check the database that the workers write to."

      - alert: PhonondCompletionLate
        expr: max without (instance) (phonond_oldest_completion_seconds) > 300
        labels: {severity: warning}
        annotations:
          summary: "A completion in group {{ $labels.group }} has waited {{ $value | humanizeDuration }} to be stored"
          action: "phononctl records lists the oldest records first. One that stays ready needs a running worker of its type."

      - alert: PhonondRecordOld
        # Keep the threshold above your workers' longest hard timeout. Python's default is 30 minutes.
        expr: max without (instance) (phonond_oldest_record_seconds) > 3600
        labels: {severity: critical}
        annotations:
          summary: "Updates that were merged {{ $value | humanizeDuration }} ago in group {{ $labels.group }} are not stored"
          action: "phononctl records lists the oldest records first. phononctl records retry RESOURCE GENERATION ends an open one."

      - alert: PhonondClientsRefused
        expr: increase(phonond_client_connections_total{outcome="refused"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting connections"
          action: "Either resp.max_clients is reached, or remote clients connect to a node that has no password."
