# Alertmanager settings for the alerts in alerts.yaml: one failed node, link or region sends one critical notification
# and one warning at most. Add your receivers, or merge the route and the inhibition rules into your configuration.
receivers:
  - name: phonond

route:
  receiver: phonond
  group_by: [phonond_cluster, alertname]
  group_wait: 30s # a cause and its symptoms may be noticed a scrape apart

inhibit_rules:
  - source_matchers: [alertname="PhonondCertificateExpired", use=~"nodes.*", nodes="several"]
    target_matchers:
      - alertname=~"Phonond(GroupWithoutLeader|GroupNotWritable|GoalNotMet|GroupWithoutSpare|NodeNotServing|NodeNotReady|LinkRelayed|ReplicaSilent|ReplicaBehind|MirrorLate)"
    equal: [phonond_cluster]

  - source_matchers: [alertname="PhonondCertificateExpired", use=~"nodes.*"]
    target_matchers: [alertname=~"Phonond(NodeNotServing|NodeNotReady)"]
    equal: [phonond_cluster, instance]

  # Prometheus cannot scrape such a node over HTTPS.
  - source_matchers: [alertname="PhonondCertificateExpired", use="clients"]
    target_matchers: [alertname="PhonondNodeDown"]
    equal: [phonond_cluster, instance]

  - source_matchers: [alertname="PhonondCertificateExpired"]
    target_matchers: [alertname="PhonondCertificateEnds"]
    equal: [phonond_cluster, instance, use]

  # Otherwise an outage comes first. Its action, phononctl status, names the nodes.
  - source_matchers: [alertname="PhonondGroupWithoutLeader"]
    target_matchers:
      - alertname=~"Phonond(NodeDown|LinkDown|NodeNotServing|NodeNotReady|GroupNotWritable|ReplicaSilent|ReplicaBehind|MirrorLate)"
    equal: [phonond_cluster]

  - source_matchers: [alertname="PhonondLinkDown"]
    target_matchers:
      - alertname=~"Phonond(NodeNotServing|NodeNotReady|LinkRelayed|ReplicaSilent|ReplicaBehind|MirrorLate)"
    equal: [phonond_cluster]

  - source_matchers: [alertname="PhonondNodeDown"]
    target_matchers: [alertname=~"Phonond(ReplicaSilent|ReplicaBehind)"]
    equal: [phonond_cluster]

  - source_matchers: [alertname="PhonondGoalNotMet"]
    target_matchers: [alertname="PhonondGroupWithoutSpare"]
    equal: [phonond_cluster]
