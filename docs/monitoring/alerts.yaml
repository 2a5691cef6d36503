# Prometheus alerts for a phonond cluster. The scrape job is called phonond. Every alert says what to do first.
groups:
  - name: phonond
    rules:
      - alert: PhonondNodeDown
        expr: up{job="phonond"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          action: "Start the node again, with its data directory. Until then, restart no other node."

      - alert: PhonondNodeNotReady
        expr: phonond_ready == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs, but lacks something that it is to have"
          action: "phononctl status says what. Until then, restart no other node."

      - alert: PhonondNodeNotServing
        expr: phonond_serving == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs, but does not serve clients"
          action: "phononctl status on that node says why: a group is unreachable, its clients are paused or too many, or it is starting."

      - alert: PhonondGroupWithoutLeader
        # No replica hears from a leader. That the leader itself is missing here may only mean that it is no target yet.
        expr: max by (group) (phonond_group_has_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} has no leader: its keys are not served"
          action: "phononctl status says which nodes to start, and what to do if they are lost."

      - alert: PhonondGroupNotWritable
        expr: max by (group) (phonond_group_writable) == 0 unless on () max(phonond_restoring) == 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} can be read, but not written"
          action: "phononctl status says why. Free memory or disk space on the nodes that it names, or start them."

      - alert: PhonondRestoreUnfinished
        expr: max(phonond_restoring) == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "A backup is being restored for ten minutes, or the restore was interrupted: clients may get the error LOADING"
          action: "phononctl status names the step of the restore, and the command that ends it."

      - alert: PhonondGroupWithoutSpare
        expr: max by (group) (phonond_group_spare_voters) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} stops when one more of its voters fails"
          action: "phononctl status says which voter does not count, and why. Restart no other node."

      - alert: PhonondReplicaSilent
        expr: phonond_group_peer_contact_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The replica of group {{ $labels.group }} on {{ $labels.peer }} has not answered for a minute"
          action: "Look at that node and the network to it. The group survives fewer failures."

      - alert: PhonondReplicaBehind
        expr: phonond_group_peer_lag_entries > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The replica of group {{ $labels.group }} on {{ $labels.peer }} lacks {{ $value }} entries"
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
          summary: "The disk of {{ $labels.instance }} is so slow that a group which depends on it hardly takes writes"
          action: "Look for other programs that use this disk, or replace it. phononctl node may-restart says which nodes may be restarted."

      - alert: PhonondDiskLow
        expr: phonond_disk_level > 0
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} has only {{ with printf \"phonond_disk_free_bytes{instance='%s'}\" $labels.instance | query }}{{ . | first | value | humanize1024 }}B{{ end }} left"
          action: "Make room: the node accepts only commands that need no more space."

      - alert: PhonondMemoryAlmostFull
        expr: phonond_memory_limit_bytes > 0 and phonond_memory_used_bytes > 0.9 * phonond_memory_limit_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses nine tenths of max_memory"
          action: "Beyond the limit, clients get the error OOM. Delete keys, or raise the limit on all nodes."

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
          summary: "The certificate for {{ $labels.use }} of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
          action: "Replace its file; the node need not be restarted."

      - alert: PhonondClockWrong
        expr: abs(phonond_clock_ahead_seconds) > 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs by {{ $value | humanizeDuration }} from those of the other nodes"
          action: "Correct it, with NTP. phononctl clock compares all clocks."

      - alert: PhonondTimeWrong
        expr: abs(phonond_group_time_ahead_seconds) > 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The time of day in group {{ $labels.group }} is wrong by {{ $value | humanizeDuration }}"
          action: "phononctl clock set --dry-run says what its correction does."

      - alert: PhonondBackupOld
        expr: time() - max(phonond_last_backup_timestamp_seconds) > 2 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "There is no backup of the last two days"
          action: "phononctl backup FILE"

      - alert: PhonondMirrorLate
        expr: phonond_mirror_lag_seconds > 300 or phonond_mirror_ok == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The Redis that mirrors group {{ $labels.group }} near {{ $labels.instance }} does not follow"
          action: "phononctl mirror status says why. If the state is stale, the node may be partitioned from the group's leader."

      - alert: PhonondClientsRefused
        expr: increase(phonond_client_connections_total{outcome="refused"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses clients"
          action: "There are more than resp.max_clients, or clients of other machines come without a password."
