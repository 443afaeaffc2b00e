# Unit tests of the rules: promtool test rules. Each series is one that the rule is
# there for, beside one that it must leave alone.
rule_files: [mqcluster.rules.yaml]
evaluation_interval: 15s
tests:
  - interval: 15s
    input_series:
      - {series: 'up{job="mqcluster",instance="a"}', values: '1x40'}
      - {series: 'up{job="mqcluster",instance="b"}', values: '0x40'}
      - {series: 'up{job="other",instance="c"}', values: '0x40'}
    alert_rule_test:
      - eval_time: 30s
        alertname: MqclusterNodeUnreachable
        exp_alerts: []
      - eval_time: 2m
        alertname: MqclusterNodeUnreachable
        exp_alerts:
          - exp_labels: {severity: critical, job: mqcluster, instance: b}
            exp_annotations:
              summary: b is unreachable
              description: Its /metrics endpoint cannot be scraped.
              runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusternodeunreachable

  # A file that fails briefly, as when a Secret arrives late, and then for long under two leaders.
  - interval: 1m
    input_series:
      - {series: 'mqcluster_apply_file_failed{instance="a"}', values: '1x2 0x2 1x2 0x9'}
      - {series: 'mqcluster_apply_file_failed{instance="b"}', values: '0x8 1x4 0x4'}
    alert_rule_test:
      - {eval_time: 2m, alertname: MqclusterApplyFails, exp_alerts: []}
      - {eval_time: 10m, alertname: MqclusterApplyFails, exp_alerts: []}
      - eval_time: 12m
        alertname: MqclusterApplyFails
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: the leader cannot apply its apply.file
              description: Users that were removed or disabled in the file keep their access. mqcluster status shows the errors.
              runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterapplyfails
      - {eval_time: 15m, alertname: MqclusterApplyFails, exp_alerts: []}

  # A drained node is not ready, and that is no alarm.
  - interval: 15s
    input_series:
      - {series: 'mqcluster_node_ready{instance="a"}', values: '0x40'}
      - {series: 'mqcluster_node_draining{instance="a"}', values: '1x40'}
      - {series: 'mqcluster_node_ready{instance="b"}', values: '0x40'}
      - {series: 'mqcluster_node_draining{instance="b"}', values: '0x40'}
    alert_rule_test:
      - eval_time: 5m
        alertname: MqclusterNodeNotReady
        exp_alerts:
          - exp_labels: {severity: critical, instance: b}
            exp_annotations:
              summary: b is not serving clients
              description: The node has no lease, is lagging, or is starting. Drained nodes are excluded.
              runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusternodenotready

  # Three voters, of which one goes: down, and none to spare. An election of a moment is
  # no alarm.
  - interval: 15s
    input_series:
      - {series: 'mqcluster_consensus_leader{instance="a"}', values: '1x8 0 1x11 0x20'}
      - {series: 'mqcluster_consensus_leader{instance="b"}', values: '0x40'}
      - {series: 'mqcluster_consensus_voters{instance="a"}', values: '3x40'}
      - {series: 'mqcluster_consensus_voters{instance="b"}', values: '3x40'}
      - {series: 'mqcluster_cluster_members{instance="a",state="up",voter="true"}', values: '3x8 2x32'}
      - {series: 'mqcluster_cluster_members{instance="a",state="up",voter="false"}', values: '0x40'}
      - {series: 'mqcluster_cluster_members{instance="a",state="down",voter="true"}', values: '0x8 1x32'}
      - {series: 'mqcluster_cluster_members{instance="a",state="down",voter="false"}', values: '0x40'}
      - {series: 'mqcluster_cluster_members{instance="b",state="up",voter="true"}', values: '3x8 2x32'}
      - {series: 'mqcluster_cluster_members{instance="b",state="down",voter="true"}', values: '0x8 1x32'}
    alert_rule_test:
      - {eval_time: 2m15s, alertname: MqclusterNoLeader, exp_alerts: []}
      - {eval_time: 2m, alertname: MqclusterMemberDown, exp_alerts: []}
      - {eval_time: 2m, alertname: MqclusterNoSpareVoter, exp_alerts: []}
      - eval_time: 5m
        alertname: MqclusterMemberDown
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 1 cluster members are down
              description: 'The Raft log records these members as down.'
              runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustermemberdown
      - eval_time: 6m
        alertname: MqclusterNoSpareVoter
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: one more failure will stop the cluster
              description: Only the minimum number of voters needed for quorum is up.
              runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusternosparevoter
      - eval_time: 8m
        alertname: MqclusterNoLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: the cluster has no leader
              description: No messages are acknowledged and no new clients are accepted.
              runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusternoleader

  # The slow commit of one node, and not the fast one of another.
  - interval: 1m
    input_series:
      - {series: 'mqcluster_broker_stage_seconds_bucket{instance="a",stage="commit",le="0.0512"}', values: '0+10x30'}
      - {series: 'mqcluster_broker_stage_seconds_bucket{instance="a",stage="commit",le="0.8192"}', values: '0+50x30'}
      - {series: 'mqcluster_broker_stage_seconds_bucket{instance="a",stage="commit",le="+Inf"}', values: '0+50x30'}
      - {series: 'mqcluster_broker_stage_seconds_bucket{instance="b",stage="commit",le="0.0512"}', values: '0+50x30'}
      - {series: 'mqcluster_broker_stage_seconds_bucket{instance="b",stage="commit",le="+Inf"}', values: '0+50x30'}
    promql_expr_test:
      - expr: count(ALERTS{alertname="MqclusterCommitSlow",alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 1}]
      - expr: count(ALERTS{alertname="MqclusterCommitSlow",instance="a",alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 1}]

  # Queues: a limit that was reached, and one that is near.
  - interval: 1m
    input_series:
      - {series: 'mqcluster_queue_dropped_total{instance="a",reason="messages"}', values: '0x10 40x20'}
      - {series: 'mqcluster_queue_dropped_total{instance="a",reason="age"}', values: '7x30'}
      - {series: 'mqcluster_queue_dropped_total{instance="a",reason="unsubscribed"}', values: '0+5x30'} # no fault
      - {series: 'mqcluster_queue_stored_messages{instance="a"}', values: '90x30'}
      - {series: 'mqcluster_queue_stored_bytes{instance="a"}', values: '10x30'}
      - {series: 'mqcluster_queue_limit{instance="a",limit="total_messages"}', values: '100x30'}
      - {series: 'mqcluster_queue_limit{instance="a",limit="total_bytes"}', values: '100x30'}
    promql_expr_test:
      - expr: count(ALERTS{alertname="MqclusterQueuesGiveUp",reason="messages"})
        eval_time: 12m
        exp_samples: [{labels: '{}', value: 1}]
      - expr: count(ALERTS{alertname="MqclusterQueuesGiveUp"})
        eval_time: 9m
        exp_samples: []
      - expr: count(ALERTS{alertname="MqclusterQueuesGiveUp"})
        eval_time: 29m
        exp_samples: []
      - expr: count(ALERTS{alertname="MqclusterQueuesNearLimit",alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{}', value: 1}]

  # Queues: their number has no limit, and the alarm about their growth comes long before 80%.
  - interval: 1m
    input_series:
      - {series: 'mqcluster_queue_stored_messages{instance="a"}', values: '90x30'}
      - {series: 'mqcluster_queue_stored_bytes{instance="a"}', values: '10x30'}
      - {series: 'mqcluster_queue_limit{instance="a",limit="total_messages"}', values: 'Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf'}
      - {series: 'mqcluster_queue_limit{instance="a",limit="total_bytes"}', values: '100x30'}
      - {series: 'mqcluster_cluster_alarms{instance="a",alarm="queues_near_limit"}', values: '0x15 1x15'}
    promql_expr_test:
      - expr: count(ALERTS{alertname="MqclusterQueuesNearLimit"})
        eval_time: 12m
        exp_samples: []
      - expr: count(ALERTS{alertname="MqclusterQueuesNearLimit",alertstate="firing"})
        eval_time: 25m
        exp_samples: [{labels: '{}', value: 1}]

  # Certificates: that of a node renews itself with ten days left, others do not.
  - interval: 4m
    input_series:
      - {series: 'mqcluster_tls_certificate_days_left{instance="a",certificate="node"}', values: '11x30'}
      - {series: 'mqcluster_tls_certificate_days_left{instance="a",certificate="ca"}', values: '3000x30'}
      - {series: 'mqcluster_tls_certificate_days_left{instance="a",certificate="listener:tls"}', values: '20x30'}
      - {series: 'mqcluster_tls_certificate_days_left{instance="b",certificate="node"}', values: '4x30'}
    promql_expr_test:
      - expr: count by (certificate, instance) (ALERTS{alertname="MqclusterCertificateEnds",alertstate="firing"})
        eval_time: 92m
        exp_samples:
          - {labels: '{certificate="listener:tls",instance="a"}', value: 1}
          - {labels: '{certificate="node",instance="b"}', value: 1}

  # Disks, drops, memory, panics and backups.
  - interval: 1m
    input_series:
      - {series: 'mqcluster_node_storage_room{instance="a"}', values: '1x30'}
      - {series: 'mqcluster_node_storage_room{instance="b"}', values: '2x30'}
      - {series: 'mqcluster_node_storage_room{instance="c"}', values: '0x30'}
      - {series: 'mqcluster_node_storage_refusing{instance="a"}', values: '1x30'}
      - {series: 'mqcluster_broker_dropped_messages_total{instance="a",reason="queue_full"}', values: '0+1200x30'}
      - {series: 'mqcluster_broker_dropped_messages_total{instance="a",reason="expired"}', values: '0+1200x30'}
      - {series: 'mqcluster_node_memory_used_bytes{instance="a"}', values: '95x30'}
      - {series: 'mqcluster_node_memory_limit_bytes{instance="a"}', values: '100x30'}
      - {series: 'mqcluster_node_memory_used_bytes{instance="b"}', values: '50x30'}
      - {series: 'mqcluster_node_memory_limit_bytes{instance="b"}', values: '100x30'}
      - {series: 'mqcluster_consensus_snapshots_damaged_total{instance="a"}', values: '1x30'}
      - {series: 'mqcluster_consensus_snapshots_damaged_total{instance="b"}', values: '0x30'}
      - {series: 'mqcluster_consensus_snapshot_failing{instance="a"}', values: '1x30'}
      - {series: 'mqcluster_consensus_snapshot_failing{instance="b"}', values: '0x30'}
      - {series: 'mqcluster_consensus_log_damaged_total{instance="a"}', values: '1x30'}
      - {series: 'mqcluster_consensus_log_damaged_total{instance="b"}', values: '0x30'}
      - {series: 'mqcluster_consensus_entries_lost{instance="a"}', values: '1x30'}
      - {series: 'mqcluster_consensus_entries_lost{instance="b"}', values: '0x30'}
      - {series: 'mqcluster_node_rebuilt{instance="a"}', values: '1x30'}
      - {series: 'mqcluster_node_rebuilt{instance="b"}', values: '0x30'}
      - {series: 'mqcluster_node_replicas_differ{instance="a"}', values: '1x30'}
      - {series: 'mqcluster_node_replicas_differ{instance="b"}', values: '0x30'}
      - {series: 'mqcluster_broker_panics_total{instance="a"}', values: '0x10 1x20'}
      - {series: 'mqcluster_broker_panics_total{instance="b"}', values: '3x30'}
      - {series: 'mqcluster_broker_connections{instance="a"}', values: '95x30'}
      - {series: 'mqcluster_node_max_connections{instance="a"}', values: '100x30'}
      - {series: 'mqcluster_broker_connections{instance="b"}', values: '95x30'}
      - {series: 'mqcluster_node_max_connections{instance="b"}', values: '0x30'}
      - {series: 'mqcluster_consensus_member_lag_entries{instance="a",member="c"}', values: '20000x30'}
      - {series: 'mqcluster_consensus_member_lag_entries{instance="a",member="b"}', values: '20x30'}
      - {series: 'mqcluster_consensus_member_clock_offset_seconds{instance="a",member="c"}', values: '-7x30'}
    promql_expr_test:
      - expr: count by (alertname, instance, reason, member) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="MqclusterDiskLow",instance="a"}', value: 1}
          - {labels: '{alertname="MqclusterDiskFull",instance="b"}', value: 1}
          - {labels: '{alertname="MqclusterPublishesRefused"}', value: 1}
          - {labels: '{alertname="MqclusterMessagesDropped",instance="a",reason="queue_full"}', value: 1}
          - {labels: '{alertname="MqclusterMemoryHigh",instance="a"}', value: 1}
          - {labels: '{alertname="MqclusterNodeRebuilt",instance="a"}', value: 1}
          - {labels: '{alertname="MqclusterReplicasDiffer",instance="a"}', value: 1}
          - {labels: '{alertname="MqclusterPanics",instance="a"}', value: 1}
          - {labels: '{alertname="MqclusterSnapshotFailing",instance="a"}', value: 1}
          - {labels: '{alertname="MqclusterLogDamaged",instance="a"}', value: 1}
          - {labels: '{alertname="MqclusterEntriesLost",instance="a"}', value: 1}
          - {labels: '{alertname="MqclusterSnapshotDamaged",instance="a"}', value: 1}
          - {labels: '{alertname="MqclusterConnectionsNearLimit",instance="a"}', value: 1}
          - {labels: '{alertname="MqclusterMemberLags",instance="a",member="c"}', value: 1}
          - {labels: '{alertname="MqclusterClockOff",member="c"}', value: 1}

  # Devices with an old password, and no two with one client id.
  - interval: 15s
    input_series:
      - {series: 'mqcluster_cluster_alarms{instance="a",alarm="clients_refused"}', values: '0x4 1x36'}
      - {series: 'mqcluster_cluster_alarms{instance="b",alarm="clients_refused"}', values: '0x4 1x36'}
      - {series: 'mqcluster_cluster_alarms{instance="a",alarm="client_id_flaps"}', values: '0x40'}
    alert_rule_test:
      - {eval_time: 1m, alertname: MqclusterDevicesRefused, exp_alerts: []}
      - {eval_time: 5m, alertname: MqclusterClientIdFlaps, exp_alerts: []}
      - eval_time: 5m
        alertname: MqclusterDevicesRefused
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: devices are being refused repeatedly
              description: mqcluster problems shows the devices, the cause and the remedy.
              runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterdevicesrefused

  - interval: 15s
    input_series:
      - {series: 'mqcluster_cluster_alarms{instance="a",alarm="client_id_flaps"}', values: '1x40'}
    alert_rule_test:
      - eval_time: 5m
        alertname: MqclusterClientIdFlaps
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: two devices share a client ID
              description: The devices keep disconnecting each other.
              runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterclientidflaps

  # The target of a connector is away from the second minute on; that of another is well.
  - interval: 1m
    input_series:
      - {series: 'mqcluster_connector_running{instance="a",connector="away"}', values: '1 1 0x10'}
      - {series: 'mqcluster_connector_running{instance="a",connector="well"}', values: '0x12'}
      - {series: 'mqcluster_connector_running{instance="b",connector="well"}', values: '1x12'}
      - {series: 'mqcluster_connector_backlog_age_seconds{instance="a",connector="away"}', values: '0 0+60x11'}
      - {series: 'mqcluster_connector_refused_messages{instance="a",connector="away"}', values: '0x5 3x6'}
      - {series: 'mqcluster_connector_running{instance="a",connector="paused"}', values: '0x12'}
      - {series: 'mqcluster_connector_paused{instance="a",connector="paused"}', values: '1x12'}
      - {series: 'mqcluster_connector_outcome_messages{instance="a",connector="away",outcome="dropped"}', values: '0x5 9x6'}
      - {series: 'mqcluster_connector_outcome_messages{instance="a",connector="well",outcome="delivered"}', values: '0+5x12'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname=~"MqclusterConnector.*",alertstate="firing"})', eval_time: 3m, exp_samples: []}
      - {expr: 'count(ALERTS{alertname="MqclusterConnectorDown",alertstate="firing"})', eval_time: 10m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: 'count(ALERTS{alertname="MqclusterConnectorBehind",alertstate="firing"})', eval_time: 10m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: 'count(ALERTS{alertname="MqclusterConnectorLoses",alertstate="firing"})', eval_time: 10m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: 'count(ALERTS{alertname="MqclusterConnectorRefuses",alertstate="firing"})', eval_time: 10m, exp_samples: [{labels: '{}', value: 1}]}

  # One of two share groups has set a message aside.
  - interval: 1m
    input_series:
      - {series: 'mqcluster_share_refused_messages{instance="a",group="billing"}', values: '0x2 1x4'}
      - {series: 'mqcluster_share_refused_messages{instance="a",group="archive"}', values: '0x6'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="MqclusterShareRefuses",alertstate="firing"})', eval_time: 5m, exp_samples: [{labels: '{}', value: 1}]}

  # One node cannot ask a source for a minute, another from then on.
  - interval: 1m
    input_series:
      - {series: 'mqcluster_node_sources_down{instance="a"}', values: '0 1 0x5'}
      - {series: 'mqcluster_node_sources_down{instance="b"}', values: '0 1x6'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="MqclusterSourceDown",alertstate="firing"})', eval_time: 4m, exp_samples: [{labels: '{}', value: 1}]}

  # Node a has every problem with its history segments. Node b is new, and is fetching them.
  - interval: 1m
    input_series:
      - {series: 'mqcluster_history_segments_missing{instance="a"}', values: '1x20'}
      - {series: 'mqcluster_history_fetched_bytes_total{instance="a"}', values: '7x20'}
      - {series: 'mqcluster_history_segments_damaged_total{instance="a"}', values: '0x10 1x10'}
      - {series: 'mqcluster_history_segments_no_space{instance="a"}', values: '0x20'}
      - {series: 'mqcluster_history_segments_evicted_total{instance="a"}', values: '0+1x20'}
      - {series: 'mqcluster_history_lost_total{instance="a",history="plant",kind="messages"}', values: '0x10 50x10'}
      - {series: 'mqcluster_cluster_alarms{instance="a",alarm="history_stalled"}', values: '0x10 1x10'}
      - {series: 'mqcluster_history_segments_missing{instance="b"}', values: '900-10x20'}
      - {series: 'mqcluster_history_fetched_bytes_total{instance="b"}', values: '0+1000x20'}
      - {series: 'mqcluster_history_segments_damaged_total{instance="b"}', values: '0x20'}
      - {series: 'mqcluster_history_lost_total{instance="b",history="old",kind="messages"}', values: '9x20'}
    promql_expr_test:
      - expr: 'count by (alertname, instance, history) (ALERTS{alertname=~"MqclusterHistory.*",alertstate="firing"})'
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="MqclusterHistoryIncomplete",instance="a"}', value: 1}
          - {labels: '{alertname="MqclusterHistoryDamaged",instance="a"}', value: 1}
          - {labels: '{alertname="MqclusterHistoryNoSpace",instance="a"}', value: 1}
          - {labels: '{alertname="MqclusterHistoryStalled"}', value: 1}
          - {labels: '{alertname="MqclusterHistoryGap",history="plant"}', value: 1}
