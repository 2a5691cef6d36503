# For "promtool test rules": several clusters in one job. Unless a test says otherwise, their targets have no labels.
rule_files: [../../../../../docs/monitoring/alerts.yaml]
evaluation_interval: 5m
tests:
  - name: a cluster does not silence another of the same name
    interval: 5m
    input_series:
      - {series: 'phonond_cluster_info{job="phonond",instance="a1",phonond_cluster="phonond/aaaaaaaa"}', values: 1x12}
      - {series: 'phonond_cluster_info{job="phonond",instance="b1",phonond_cluster="phonond/bbbbbbbb"}', values: 1x12}
      - {series: 'phonond_group_has_leader{job="phonond",instance="a1",group="main"}', values: 0x12}
      - {series: 'phonond_group_has_leader{job="phonond",instance="b1",group="main"}', values: 1x12}
      - {series: 'phonond_group_writable{job="phonond",instance="a1",group="main"}', values: 0x12}
      - {series: 'phonond_group_writable{job="phonond",instance="b1",group="main"}', values: 1x12}
      - {series: 'phonond_group_goal_met{job="phonond",instance="a1",group="main"}', values: 0x12}
      - {series: 'phonond_group_goal_met{job="phonond",instance="b1",group="main"}', values: 1x12}
      - {series: 'phonond_group_spare_voters{job="phonond",instance="a1",group="main"}', values: 0x12}
      - {series: 'phonond_group_spare_voters{job="phonond",instance="b1",group="main"}', values: 1x12}
      - {series: 'phonond_restoring{job="phonond",instance="b1"}', values: 1x12}
      - {series: 'phonond_group_fatal_failure{job="phonond",instance="a1",group="main",failure="node a2"}', values: 1x12}
      - {series: 'phonond_group_fatal_failure{job="phonond",instance="b1",group="main",failure="node b2"}', values: 1x12}
    promql_expr_test:
      - expr: count by (alertname, phonond_cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="PhonondGroupWithoutLeader",phonond_cluster="phonond/aaaaaaaa"}', value: 1}
          - {labels: '{alertname="PhonondGroupNotWritable",phonond_cluster="phonond/aaaaaaaa"}', value: 1}
          - {labels: '{alertname="PhonondGoalNotMet",phonond_cluster="phonond/aaaaaaaa"}', value: 1}
          - {labels: '{alertname="PhonondGroupWithoutSpare",phonond_cluster="phonond/aaaaaaaa"}', value: 1}
          - {labels: '{alertname="PhonondRestoreUnfinished",phonond_cluster="phonond/bbbbbbbb"}', value: 1}
    alert_rule_test:
      - alertname: PhonondGoalNotMet
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: phonond, phonond_cluster: phonond/aaaaaaaa, group: main}
            exp_annotations:
              summary: "phonond/aaaaaaaa: Group main does not meet the survival goal: it would stop without node a2"
              action: Run phononctl status for the unhealthy voters, and whether repair will replace them. Restart no other node.

  - name: elections, node names and dead letters count per cluster
    interval: 5m
    input_series:
      - {series: 'phonond_cluster_info{job="phonond",instance="a1",phonond_cluster="phonond/aaaaaaaa"}', values: 1x12}
      - {series: 'phonond_cluster_info{job="phonond",instance="b1",phonond_cluster="phonond/bbbbbbbb"}', values: 1x12}
      - {series: 'phonond_group_elected_total{job="phonond",instance="a1",group="main"}', values: 0+1x12}
      - {series: 'phonond_dead_letters{job="phonond",instance="a1",group="main"}', values: 1x12}
      - {series: 'phonond_group_elected_total{job="phonond",instance="b1",group="main"}', values: 0+1x12}
      - {series: 'phonond_dead_letters{job="phonond",instance="b1",group="main"}', values: 1x12}
      - {series: 'phonond_link_down_seconds{job="phonond",instance="a1",peer="n2",drops="all"}', values: 60x12}
      - {series: 'phonond_info{job="phonond",instance="b1",node="n2"}', values: 1x12}
      - {series: 'phonond_group_term{job="phonond",instance="b1",group="main"}', values: 1x12}
    promql_expr_test:
      - expr: count by (alertname, phonond_cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="PhonondDeadLetters",phonond_cluster="phonond/aaaaaaaa"}', value: 1}
          - {labels: '{alertname="PhonondDeadLetters",phonond_cluster="phonond/bbbbbbbb"}', value: 1}

  - name: a node that is down stays in its last cluster, until it is not a target
    interval: 5m
    input_series:
      - {series: 'phonond_cluster_info{job="phonond",instance="a1",phonond_cluster="phonond/aaaaaaaa"}', values: 1 stale}
      - {series: 'up{job="phonond",instance="a1"}', values: 1 0x600}
      - {series: 'phonond_cluster_info{job="phonond",instance="moved",phonond_cluster="phonond/aaaaaaaa"}', values: 1 stale}
      - {series: 'phonond_cluster_info{job="phonond",instance="moved",phonond_cluster="phonond/bbbbbbbb"}', values: _ 1 stale}
      - {series: 'up{job="phonond",instance="moved"}', values: 1 1 0x600}
      - {series: 'phonond_cluster_info{job="phonond",instance="removed",phonond_cluster="phonond/aaaaaaaa"}', values: 1 stale}
      - {series: 'up{job="phonond",instance="removed"}', values: 1 0 stale}
      - {series: 'up{job="phonond",instance="never-scraped"}', values: 0x600}
    promql_expr_test:
      - expr: count by (alertname, phonond_cluster) (ALERTS{alertstate="firing"})
        eval_time: 49h
        exp_samples:
          - {labels: '{alertname="PhonondNodeDown",phonond_cluster="phonond/aaaaaaaa"}', value: 1}
          - {labels: '{alertname="PhonondNodeDown",phonond_cluster="phonond/bbbbbbbb"}', value: 1}
          - {labels: '{alertname="PhonondNodeDown",phonond_cluster="phonond"}', value: 1}
      - {expr: 'instance:phonond_cluster:info{instance="removed"}', eval_time: 1h, exp_samples: []}

  - name: the label cluster separates nodes that report no cluster, even at one address
    interval: 5m
    input_series:
      - {series: 'phonond_group_has_leader{job="phonond",instance="n1",cluster="prod",group="main"}', values: 0x12}
      - {series: 'phonond_group_has_leader{job="phonond",instance="n1",cluster="test",group="main"}', values: 1x12}
    promql_expr_test:
      - expr: count by (alertname, phonond_cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="PhonondGroupWithoutLeader",phonond_cluster="prod"}', value: 1}

  - name: the nodes of a cluster are combined, whatever other labels their targets have
    interval: 5m
    input_series:
      - {series: 'phonond_cluster_info{job="phonond",instance="a1",pod="a1",phonond_cluster="phonond/aaaaaaaa"}', values: 1x12}
      - {series: 'phonond_group_has_leader{job="phonond",instance="a1",pod="a1",group="main"}', values: 0x12}
      - {series: 'phonond_cluster_info{job="phonond",instance="a2",pod="a2",phonond_cluster="phonond/aaaaaaaa"}', values: 1x12}
      - {series: 'phonond_group_has_leader{job="phonond",instance="a2",pod="a2",group="main"}', values: 1x12}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 30m, exp_samples: []}

  - name: backups that are not uploaded alert, but not on the word of a node that lags
    interval: 5m
    input_series:
      - {series: 'phonond_cluster_info{job="phonond",instance="a1",phonond_cluster="local/a"}', values: 1x20}
      - {series: 'phonond_backups_not_uploaded{job="phonond",instance="a1"}', values: 1x20}
      - {series: 'phonond_cluster_info{job="phonond",instance="b1",phonond_cluster="uploaded/b"}', values: 1x20}
      - {series: 'phonond_backups_not_uploaded{job="phonond",instance="b1"}', values: 1x20}
      - {series: 'phonond_cluster_info{job="phonond",instance="b2",phonond_cluster="uploaded/b"}', values: 1x20}
      - {series: 'phonond_backups_not_uploaded{job="phonond",instance="b2"}', values: 0x20}
    promql_expr_test:
      - expr: count by (alertname, phonond_cluster) (ALERTS{alertstate="firing"})
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="PhonondBackupNotUploaded",phonond_cluster="local/a"}', value: 1}

  - name: one missed backup alerts, and so does none at all, but not a late one
    interval: 5m
    input_series:
      - {series: 'phonond_cluster_info{job="phonond",instance="a1",phonond_cluster="never/a"}', values: 1x400}
      - {series: 'phonond_last_backup_timestamp_seconds{job="phonond",instance="a1"}', values: 0x400}
      - {series: 'phonond_cluster_info{job="phonond",instance="b1",phonond_cluster="missed/b"}', values: 1x400}
      - {series: 'phonond_last_backup_timestamp_seconds{job="phonond",instance="b1"}', values: 10800x400}
      - {series: 'phonond_cluster_info{job="phonond",instance="c1",phonond_cluster="late/c"}', values: 1x400}
      - {series: 'phonond_last_backup_timestamp_seconds{job="phonond",instance="c1"}', values: 10800x347 104400x52}
    promql_expr_test:
      - expr: count by (alertname, phonond_cluster) (ALERTS{alertstate="firing"})
        eval_time: 28h55m
        exp_samples:
          - {labels: '{alertname="PhonondBackupOld",phonond_cluster="never/a"}', value: 1}
    alert_rule_test:
      - alertname: PhonondBackupOld
        eval_time: 30h5m
        exp_alerts:
          - exp_labels: {severity: warning, job: phonond, phonond_cluster: never/a}
            exp_annotations:
              summary: "never/a: No backup has ever succeeded"
              action: &action Run phononctl status for why the last nightly backup failed, or journalctl -u phonond-backup on the nodes. Without that timer, run phononctl backup FILE.
          - exp_labels: {severity: warning, job: phonond, phonond_cluster: missed/b}
            exp_annotations:
              summary: "missed/b: The last successful backup was at 1970-01-01 03:00:00 +0000 UTC"
              action: *action
