# For "promtool test rules".
rule_files: [../../../../../docs/monitoring/alerts.yaml]
evaluation_interval: 30s
tests:
  - name: links to running nodes alert, and links to nodes that are down or starting do not
    interval: 30s
    input_series:
      # The relay to b1 changes after a minute.
      - {series: 'phonond_link_down_seconds{job="phonond",instance="a1:8379",peer="b1",via="c1",drops="large"}', values: 0 30 stale}
      - {series: 'phonond_link_down_seconds{job="phonond",instance="a1:8379",peer="b1",via="c2",drops="large"}', values: _ _ 60+30x10}
      - {series: 'phonond_link_down_seconds{job="phonond",instance="a1:8379",peer="b2",via="",drops="all"}', values: 0+30x10}
      - {series: 'phonond_link_down_seconds{job="phonond",instance="a1:8379",peer="down",via="",drops="all"}', values: 0+30x10}
      - {series: 'phonond_link_down_seconds{job="phonond",instance="a1:8379",peer="starting",via="",drops="all"}', values: 0+30x10}
      - {series: 'phonond_info{job="phonond",instance="starting:8379",node="starting"}', values: 1x10}
      - {series: 'phonond_info{job="phonond",instance="b2:8379",node="b2"}', values: 1x10}
      - {series: 'phonond_group_term{job="phonond",instance="b2:8379",group="system"}', values: 2x10}
    alert_rule_test:
      - alertname: PhonondLinkRelayed
        eval_time: 90s
        exp_alerts:
          - exp_labels: {severity: warning, job: phonond, phonond_cluster: phonond, instance: "a1:8379", peer: b1, drops: large}
            exp_annotations:
              summary: "phonond: The link from a1:8379 to b1 drops large packets; another node relays its traffic"
              action: Check the network between them, or its MTU if only large packets are lost. phononctl status names the relay.
      - alertname: PhonondLinkDown
        eval_time: 90s
        exp_alerts:
          - exp_labels: {severity: critical, job: phonond, phonond_cluster: phonond, instance: "a1:8379", peer: b2, drops: all}
            exp_annotations:
              summary: "phonond: The link from a1:8379 to b2 fails, and no node relays its traffic"
              action: "Both nodes are running: check their logs for rejected certificates, and the network between them, or its MTU if only large packets are lost. Do not recover any group."

  - name: an expired certificate is not a failed link, and alerts even if it ends the scrapes
    interval: 30s
    input_series:
      - {series: 'phonond_certificate_end_timestamp_seconds{job="phonond",instance="a",use="nodes"}', values: 45 45 stale}
      - {series: 'phonond_certificate_end_timestamp_seconds{job="phonond",instance="b",use="nodes"}', values: 45 9000000x10}
      - {series: 'phonond_link_down_seconds{job="phonond",instance="a",peer="b",via="",drops="all"}', values: 0+30x10}
      - {series: 'phonond_link_down_seconds{job="phonond",instance="b",peer="a",via="",drops="all"}', values: 0+30x10}
      - {series: 'phonond_info{job="phonond",instance="a",node="a"}', values: 1x10}
      - {series: 'phonond_info{job="phonond",instance="b",node="b"}', values: 1x10}
      - {series: 'phonond_group_term{job="phonond",instance="a",group="system"}', values: 2x10}
      - {series: 'phonond_group_term{job="phonond",instance="b",group="system"}', values: 2x10}
    promql_expr_test:
      - expr: count by (alertname, instance, nodes) (ALERTS)
        eval_time: 3m
        exp_samples: [{labels: '{alertname="PhonondCertificateExpired",instance="a"}', value: 1}]

  - name: a node that cannot serve is critical
    interval: 30s
    input_series:
      - {series: 'phonond_serving{job="phonond",instance="b1:8379"}', values: 0x10}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing",severity="critical"})', eval_time: 3m, exp_samples: [{labels: '{}', value: 1}]}

  - name: an unmet goal names the fatal failures, and lasts through a leader change
    interval: 30s
    input_series:
      - {series: 'phonond_group_goal_met{job="phonond",instance="a1:8379",group="a"}', values: 0 0 stale}
      - {series: 'phonond_group_goal_met{job="phonond",instance="a2:8379",group="a"}', values: _ _ 0x10}
      - {series: 'phonond_group_goal_met{job="phonond",instance="a2:8379",group="b"}', values: 1x10}
      - {series: 'phonond_group_fatal_failure{job="phonond",instance="a2:8379",group="a",failure="region b"}', values: 1x10}
      - {series: 'phonond_group_fatal_failure{job="phonond",instance="a2:8379",group="a",failure="region a"}', values: 1x10}
    alert_rule_test:
      - alertname: PhonondGoalNotMet
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: phonond, phonond_cluster: phonond, group: a}
            exp_annotations:
              summary: "phonond: Group a does not meet the survival goal: it would stop without region a or region b"
              action: Run phononctl status for the unhealthy voters, and whether repair will replace them. Restart no other node.

  - name: an expiring CA alerts, although the node's certificate lasts
    interval: 30s
    input_series:
      - {series: 'phonond_certificate_end_timestamp_seconds{job="phonond",instance="a1:8379",use="nodes"}', values: 31536000x2}
      - {series: 'phonond_certificate_end_timestamp_seconds{job="phonond",instance="a1:8379",use="nodes_ca"}', values: 864000x2}
    alert_rule_test:
      - alertname: PhonondCertificateEnds
        eval_time: 0s
        exp_alerts:
          - exp_labels: {severity: warning, job: phonond, phonond_cluster: phonond, instance: "a1:8379", use: nodes_ca}
            exp_annotations:
              summary: "phonond: The nodes_ca certificate of a1:8379 expires in 10d 0h 0m 0s"
              action: "This is a CA or an intermediate: phononctl status names it. See Rotation in docs/operate/security.md."
