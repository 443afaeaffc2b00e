# Alerts for mqcluster. What each means and what to do is in docs/runbook.md, under its
# name. The scrape job is to be called mqcluster; promtool checks this file
# (make check-rules), and a test that every series in it exists.
#
# One Prometheus can monitor several clusters. An alert about a whole cluster therefore
# aggregates by the label mqcluster, which it takes from mqcluster:member. Its "or" keeps
# the series of nodes for which that has no value yet.
groups:
  - name: mqcluster
    rules:
      # The cluster of each node.
      - record: mqcluster:member
        expr: |
          topk by (job, namespace, cluster, instance) (1, max by (job, namespace, cluster, instance, mqcluster) (mqcluster_node_info))
      - alert: MqclusterNodeUnreachable
        expr: 'up{job="mqcluster"} == 0'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} is unreachable'
          description: 'Its /metrics endpoint cannot be scraped.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusternodeunreachable
      - alert: MqclusterNodeNotReady
        expr: 'mqcluster_node_ready == 0 and mqcluster_node_draining == 0'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} is not serving clients'
          description: 'The node has no lease, is lagging, or is starting. Drained nodes are excluded.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusternodenotready
      - alert: MqclusterNoLeader
        expr: |
          sum by (job, namespace, cluster, mqcluster) (
            mqcluster_consensus_leader
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_consensus_leader
          ) == 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: 'the cluster has no leader'
          description: 'No messages are acknowledged and no new clients are accepted.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusternoleader
      - alert: MqclusterMemberDown
        expr: |
          max by (job, namespace, cluster, mqcluster) (
            sum by (job, namespace, cluster, instance) (mqcluster_cluster_members{state="down"})
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) sum by (job, namespace, cluster, instance) (mqcluster_cluster_members{state="down"})
          ) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} cluster members are down'
          description: 'The Raft log records these members as down.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustermemberdown
      - alert: MqclusterNoSpareVoter
        expr: |
          max by (job, namespace, cluster, mqcluster) (
            mqcluster_consensus_voters
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_consensus_voters
          ) >= 3
          and max by (job, namespace, cluster, mqcluster) (
            sum by (job, namespace, cluster, instance) (mqcluster_cluster_members{state="up",voter="true"})
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) sum by (job, namespace, cluster, instance) (mqcluster_cluster_members{state="up",voter="true"})
          ) <= floor(max by (job, namespace, cluster, mqcluster) (
            mqcluster_consensus_voters
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_consensus_voters
          ) / 2) + 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: 'one more failure will stop the cluster'
          description: 'Only the minimum number of voters needed for quorum is up.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusternosparevoter
      - alert: MqclusterLeaderChanges
        expr: |
          max by (job, namespace, cluster, mqcluster) (
            increase(mqcluster_consensus_leader_changes_total[15m])
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) increase(mqcluster_consensus_leader_changes_total[15m])
          ) > 4
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: 'the leader changed {{ $value | printf "%.0f" }} times in 15 minutes'
          description: 'Frequent elections are caused by slow disks, CPU starvation or packet loss between the nodes.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterleaderchanges
      - alert: MqclusterMemberLags
        expr: 'mqcluster_consensus_member_lag_entries > 10000'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.member }} is {{ $value }} entries behind'
          description: 'The node has not applied all committed Raft log entries.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustermemberlags
      - alert: MqclusterCommitSlow
        expr: 'histogram_quantile(0.99, sum by (job, namespace, cluster, instance, le) (rate(mqcluster_broker_stage_seconds_bucket{stage="commit"}[5m]))) > 0.5'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'messages on {{ $labels.instance }} take {{ $value | humanizeDuration }} to commit'
          description: 'This is the 99th percentile of the time from submission to apply.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustercommitslow
      - alert: MqclusterLogDiskSlow
        expr: 'histogram_quantile(0.99, sum by (job, namespace, cluster, instance, le) (rate(mqcluster_consensus_store_seconds_bucket[5m]))) > 0.2'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'the disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a synced write'
          description: 'This is the 99th percentile of Raft log write latency.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterlogdiskslow
      - alert: MqclusterApplySlow
        expr: 'histogram_quantile(0.99, sum by (job, namespace, cluster, instance, le) (rate(mqcluster_consensus_apply_batch_seconds_bucket[5m]))) > 0.5'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} takes {{ $value | humanizeDuration }} to apply a batch'
          description: 'This is the 99th percentile of the time to apply a batch of Raft log entries.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterapplyslow
      - alert: MqclusterProposalsPileUp
        expr: 'mqcluster_consensus_items_queued > 8000'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} proposals on {{ $labels.instance }} are waiting to be sent to the leader'
          description: 'Publishers are throttled when 16,384 proposals are waiting.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterproposalspileup
      - alert: MqclusterDiskLow
        expr: 'mqcluster_node_storage_room == 1'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'the disk of {{ $labels.instance }} is nearly full'
          description: 'Free space is below storage.low, so the node does not act as leader.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterdisklow
      - alert: MqclusterDiskFull
        expr: 'mqcluster_node_storage_room == 2'
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: 'free disk space on {{ $labels.instance }} is down to the reserve'
          description: 'The node has stopped storing data and serving clients.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterdiskfull
      - alert: MqclusterSnapshotDamaged
        expr: 'mqcluster_consensus_snapshots_damaged_total > 0 unless mqcluster_consensus_snapshots_damaged_total == mqcluster_consensus_snapshots_damaged_total offset 1d'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: 'a snapshot of {{ $labels.instance }} was damaged'
          description: 'The node replaces the snapshot automatically. Check its disk.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustersnapshotdamaged
      - alert: MqclusterSnapshotFailing
        expr: 'mqcluster_consensus_snapshot_failing == 1'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} repeatedly fails to take a snapshot'
          description: 'Its Raft log grows until the cause is fixed.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustersnapshotfailing
      - alert: MqclusterLogDamaged
        expr: 'mqcluster_consensus_log_damaged_total > 0 unless mqcluster_consensus_log_damaged_total == mqcluster_consensus_log_damaged_total offset 1d'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: 'a part of the Raft log of {{ $labels.instance }} was damaged'
          description: 'The node no longer needed that part, and drops it. Check its disk.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterlogdamaged
      - alert: MqclusterHistoryIncomplete
        expr: 'mqcluster_history_segments_missing > 0 and on (job, namespace, cluster, instance) increase(mqcluster_history_fetched_bytes_total[10m]) == 0'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} cannot fetch missing history segments'
          description: 'Readers that need them wait. Start any node that is down.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterhistoryincomplete
      - alert: MqclusterHistoryDamaged
        expr: 'mqcluster_history_segments_damaged_total > 0 unless mqcluster_history_segments_damaged_total == mqcluster_history_segments_damaged_total offset 1d'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: 'a history segment of {{ $labels.instance }} was damaged'
          description: 'The node fetches the segment again automatically. Check its disk.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterhistorydamaged
      - alert: MqclusterHistoryNoSpace
        expr: 'mqcluster_history_segments_no_space > 0 or increase(mqcluster_history_segments_evicted_total[1h]) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'the disk of {{ $labels.instance }} is too small for the history'
          description: 'The node deletes its oldest segments. They are lost when every node does.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterhistorynospace
      - alert: MqclusterHistoryStalled
        expr: |
          max by (job, namespace, cluster, mqcluster) (
            mqcluster_cluster_alarms{alarm=~"history_stalled|history_write_failed"}
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_cluster_alarms{alarm=~"history_stalled|history_write_failed"}
          ) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'history segments cannot be written or sealed'
          description: 'mqcluster status reports the cause. When the disks run short of space, the oldest unsealed records are dropped.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterhistorystalled
      - alert: MqclusterHistoryGap
        expr: |
          max by (job, namespace, cluster, mqcluster, history, kind) (
            delta(mqcluster_history_lost_total[1h])
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) delta(mqcluster_history_lost_total[1h])
          ) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: 'recorded history was lost'
          description: 'Readers see a gap in their place. The server log has the period and the cause.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterhistorygap
      - alert: MqclusterPublishesRefused
        expr: |
          max by (job, namespace, cluster, mqcluster) (
            mqcluster_node_storage_refusing
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_node_storage_refusing
          ) == 1
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: 'durable publishes are refused'
          description: 'The cluster depends on a disk that is nearly full.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterpublishesrefused
      - alert: MqclusterQueuesGiveUp
        expr: |
          sum by (job, namespace, cluster, mqcluster, reason) (
            increase(mqcluster_queue_dropped_total{reason!~"session_ended|unsubscribed|retained_expired|purged|delayed_cancelled"}[10m])
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) increase(mqcluster_queue_dropped_total{reason!~"session_ended|unsubscribed|retained_expired|purged|delayed_cancelled"}[10m])
          ) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value | printf "%.0f" }} queued messages were dropped in 10 minutes ({{ $labels.reason }})'
          description: 'A queue limit was reached or the messages expired, so the oldest were dropped.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterqueuesgiveup
      - alert: MqclusterQueuesNearLimit
        expr: |
          max by (job, namespace, cluster, instance) (
            mqcluster_cluster_alarms{alarm="queues_near_limit"} > 0
            or mqcluster_queue_stored_messages > on (job, namespace, cluster, instance) 0.8 * mqcluster_queue_limit{limit="total_messages"}
            or mqcluster_queue_stored_bytes > on (job, namespace, cluster, instance) 0.8 * mqcluster_queue_limit{limit="total_bytes"}
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'the space for queued messages on {{ $labels.instance }} is running out'
          description: 'It is 80% full, or will be full within a day. mqcluster alarm list names the queue and the remedy.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterqueuesnearlimit
      - alert: MqclusterMessagesDropped
        expr: 'sum by (job, namespace, cluster, instance, reason) (rate(mqcluster_broker_dropped_messages_total{reason!~"disconnected|expired|publish_denied|receive_denied"}[5m])) > 10'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} is dropping {{ $value | printf "%.0f" }} messages per second ({{ $labels.reason }})'
          description: 'This affects QoS 0 messages and non-persistent sessions. Other messages stay queued in the Raft log.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustermessagesdropped
      - alert: MqclusterForwardDrops
        expr: 'sum by (job, namespace, cluster, instance, reason) (rate(mqcluster_forward_dropped_messages_total[5m])) > 10'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} cannot forward {{ $value | printf "%.0f" }} QoS 0 messages per second ({{ $labels.reason }})'
          description: 'A peer is down or cannot keep up.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterforwarddrops
      - alert: MqclusterPeersApart
        expr: 'mqcluster_forward_connected_peers < on (job, namespace, cluster, instance) (sum by (job, namespace, cluster, instance) (mqcluster_cluster_members{state="up"}) - 1)'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has no connection to a node that is up'
          description: 'QoS 0 messages for the clients of that node go through the Raft log, which is slower.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterpeersapart
      - alert: MqclusterGossipApart
        expr: 'mqcluster_gossip_alive_peers < on (job, namespace, cluster, instance) (sum by (job, namespace, cluster, instance) (mqcluster_cluster_members{state="up"}) - 1)'
        for: 5m
        labels:
          severity: info
        annotations:
          summary: 'gossip on {{ $labels.instance }} does not see a node that is up'
          description: 'The routing digests and load figures of that node are stale.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustergossipapart
      - alert: MqclusterNodeRebuilt
        expr: 'mqcluster_node_rebuilt == 1'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} had corrupt or diverged data'
          description: 'The node rebuilds itself automatically. Check its disk and memory.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusternoderebuilt
      - alert: MqclusterReplicasDiffer
        expr: 'mqcluster_node_replicas_differ == 1'
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: 'the data of {{ $labels.instance }} differs from that of another node'
          description: 'No quorum agrees, so nothing is repaired.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterreplicasdiffer
      - alert: MqclusterEntriesLost
        expr: 'mqcluster_consensus_entries_lost == 1'
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} has committed entries that the cluster has lost'
          description: 'The node has stopped serving and may have the only copy. Keep its data directory.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterentrieslost
      - alert: MqclusterClockOff
        expr: |
          max by (job, namespace, cluster, mqcluster, member) (
            abs(mqcluster_consensus_member_clock_offset_seconds)
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) abs(mqcluster_consensus_member_clock_offset_seconds)
          ) > 5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'the clock of {{ $labels.member }} differs from the leader''s by {{ $value | humanizeDuration }}'
          description: 'Certificate validation and log timestamps depend on this clock.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterclockoff
      # A listener without a certificate file uses the node's, which is renewed ten days before it expires.
      - alert: MqclusterCertificateEnds
        expr: |
          mqcluster_tls_certificate_days_left{certificate!="node"} < 21
          unless mqcluster_tls_certificate_days_left == ignoring (certificate) group_left mqcluster_tls_certificate_days_left{certificate="node"}
          or mqcluster_tls_certificate_days_left{certificate="node"} < 5
        for: 1h
        labels:
          severity: critical
        annotations:
          summary: 'certificate {{ $labels.certificate }} of {{ $labels.instance }} expires in {{ $value | printf "%.1f" }} days'
          description: 'TLS handshakes that use this certificate will fail once it expires.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustercertificateends
      - alert: MqclusterClientCertificatesEnd
        expr: |
          max by (job, namespace, cluster, mqcluster) (
            mqcluster_tls_issued_certificates{state="expiring"}
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_tls_issued_certificates{state="expiring"}
          ) > 0
        for: 1h
        labels:
          severity: info
        annotations:
          summary: '{{ $value }} client certificates expire within 30 days'
          description: 'Devices cannot connect once their certificates expire.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterclientcertificatesend
      - alert: MqclusterMemoryHigh
        expr: 'mqcluster_node_memory_used_bytes > 0.9 * mqcluster_node_memory_limit_bytes'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} is using 90% of its memory limit'
          description: 'The node refuses new connections when it reaches the limit.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustermemoryhigh
      - alert: MqclusterClientsRefused
        expr: 'mqcluster_node_refusing_clients == 1'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} is refusing new clients'
          description: 'The node is low on memory.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterclientsrefused
      - alert: MqclusterConnectionsNearLimit
        expr: 'mqcluster_broker_connections > 0.9 * mqcluster_node_max_connections and mqcluster_node_max_connections > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has reached 90% of its connection limit'
          description: 'The limit is set by limits.max_connections.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterconnectionsnearlimit
      - alert: MqclusterConnectionsRefused
        expr: 'sum by (job, namespace, cluster, instance, reason) (rate(mqcluster_listener_refused_total[5m])) > 5'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} is refusing {{ $value | printf "%.0f" }} connections per second ({{ $labels.reason }})'
          description: 'These connections are refused before they send a CONNECT.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterconnectionsrefused
      - alert: MqclusterBadCredentials
        expr: |
          sum by (job, namespace, cluster, mqcluster) (
            rate(mqcluster_broker_refused_credentials_total[5m])
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) rate(mqcluster_broker_refused_credentials_total[5m])
          ) > 5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value | printf "%.0f" }} logins per second are failing'
          description: 'A fleet is using an outdated password, or someone is guessing passwords.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterbadcredentials
      - alert: MqclusterDevicesRefused
        expr: |
          max by (job, namespace, cluster, mqcluster) (
            mqcluster_cluster_alarms{alarm="clients_refused"}
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_cluster_alarms{alarm="clients_refused"}
          ) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'devices are being refused repeatedly'
          description: 'mqcluster problems shows the devices, the cause and the remedy.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterdevicesrefused
      - alert: MqclusterClientIdFlaps
        expr: |
          max by (job, namespace, cluster, mqcluster) (
            mqcluster_cluster_alarms{alarm="client_id_flaps"}
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_cluster_alarms{alarm="client_id_flaps"}
          ) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'two devices share a client ID'
          description: 'The devices keep disconnecting each other.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterclientidflaps
      - alert: MqclusterStrangerAtTheMesh
        expr: 'increase(mqcluster_mesh_handshakes_total{direction="in",result="refused"}[15m]) > 20'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: 'unknown peers are connecting to the mesh port of {{ $labels.instance }}'
          description: 'Only cluster nodes should connect to this port.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterstrangeratthemesh
      - alert: MqclusterPanics
        expr: 'increase(mqcluster_broker_panics_total[1h]) > 0 or sum by (job, namespace, cluster, instance) (increase(mqcluster_listener_panics_total[1h])) > 0 or sum by (job, namespace, cluster, instance) (increase(mqcluster_mesh_panics_total[1h])) > 0'
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: 'a connection on {{ $labels.instance }} ended in a panic'
          description: 'This is a bug. The stack trace is in the server log.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterpanics
      - alert: MqclusterApplyFails
        expr: |
          max by (job, namespace, cluster, mqcluster) (
            mqcluster_apply_file_failed
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_apply_file_failed
          ) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: 'the leader cannot apply its apply.file'
          description: 'Users that were removed or disabled in the file keep their access. mqcluster status shows the errors.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterapplyfails
      - alert: MqclusterBackupFails
        expr: |
          (
            increase(mqcluster_backup_failures_total[6h])
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) increase(mqcluster_backup_failures_total[6h])
          ) > 0
          or on (job, namespace, cluster, mqcluster) max by (job, namespace, cluster, mqcluster) (
            mqcluster_cluster_alarms{alarm="backup_failed"}
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_cluster_alarms{alarm="backup_failed"}
          ) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: 'a scheduled backup{{ with $labels.instance }} of {{ . }}{{ end }} failed'
          description: 'The backup will be retried.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterbackupfails
      - alert: MqclusterBackupStale
        expr: |
          max by (job, namespace, cluster, mqcluster) (
            mqcluster_cluster_alarms{alarm="backup_stale"}
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_cluster_alarms{alarm="backup_stale"}
          ) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'a scheduled backup is overdue'
          description: 'mqcluster status shows which schedule is affected.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterbackupstale
      - alert: MqclusterBackupIncomplete
        expr: |
          max by (job, namespace, cluster, mqcluster) (
            mqcluster_cluster_alarms{alarm="backup_incomplete"}
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_cluster_alarms{alarm="backup_incomplete"}
          ) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'scheduled backups lack the CA key or the history'
          description: 'A restore would lock out devices or lose recorded messages. mqcluster status says which.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterbackupincomplete
      - alert: MqclusterBackupOld
        expr: |
          time() - max by (job, namespace, cluster, mqcluster) (
            mqcluster_backup_last_success_timestamp_seconds
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_backup_last_success_timestamp_seconds
          ) > 172800
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: 'the newest backup is older than two days'
          description: 'This covers all nodes that take scheduled backups.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterbackupold
      - alert: MqclusterVersionsDiffer
        expr: |
          count by (job, namespace, cluster, mqcluster) (count by (job, namespace, cluster, mqcluster, version) (
            max without (mqcluster) (mqcluster_node_info)
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) max without (mqcluster) (mqcluster_node_info)
          )) > 1
        for: 24h
        labels:
          severity: info
        annotations:
          summary: 'the nodes have been running different versions for a day'
          description: 'New features are unavailable until all nodes are upgraded.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterversionsdiffer
      - alert: MqclusterConnectorDown
        expr: |
          max by (job, namespace, cluster, mqcluster, connector) (
            mqcluster_connector_running
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_connector_running
          ) == 0
          unless max by (job, namespace, cluster, mqcluster, connector) (
            mqcluster_connector_paused
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_connector_paused
          ) == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'connector {{ $labels.connector }} is not delivering messages'
          description: 'mqcluster connector show reports the cause. Messages are queued in the meantime.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterconnectordown
      - alert: MqclusterConnectorBehind
        expr: |
          min by (job, namespace, cluster, mqcluster, connector) (
            mqcluster_connector_backlog_age_seconds
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_connector_backlog_age_seconds
          ) > 300
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'messages have been queued for connector {{ $labels.connector }} for more than five minutes'
          description: 'Queued messages use disk space on every node.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterconnectorbehind
      - alert: MqclusterConnectorRefuses
        expr: |
          min by (job, namespace, cluster, mqcluster, connector) (
            mqcluster_connector_refused_messages
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_connector_refused_messages
          ) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'connector {{ $labels.connector }} could not deliver some messages'
          description: 'mqcluster connector refused lists the messages and the reasons; --retry delivers them again.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterconnectorrefuses
      - alert: MqclusterShareRefuses
        expr: |
          min by (job, namespace, cluster, mqcluster, group) (
            mqcluster_share_refused_messages
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_share_refused_messages
          ) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'share group {{ $labels.group }} has set aside messages, which wait for an operator'
          description: 'mqcluster share refused lists the messages; --retry delivers them again.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustersharerefuses
      - alert: MqclusterConnectorLoses
        expr: |
          max by (job, namespace, cluster, mqcluster, connector) (
            delta(mqcluster_connector_outcome_messages{outcome=~"dropped|expired"}[15m])
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) delta(mqcluster_connector_outcome_messages{outcome=~"dropped|expired"}[15m])
          ) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'messages of connector {{ $labels.connector }} were dropped or expired'
          description: 'mqcluster connector show reports the counts and the queue limit.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterconnectorloses
      - alert: MqclusterSourceDown
        expr: 'mqcluster_node_sources_down > 0'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} cannot query an authentication backend'
          description: 'mqcluster source test reports the cause. Known users can log in until auth.sources.max_age has passed.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustersourcedown
      - alert: MqclusterCertificateRejected
        expr: |
          max by (job, namespace, cluster, mqcluster) (
            mqcluster_cluster_alarms{alarm="certificate_rejected"}
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_cluster_alarms{alarm="certificate_rejected"}
          ) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'a listener cannot use its changed certificate files'
          description: 'It still uses the previous files, and would stay closed after a restart. mqcluster status shows the node and the cause.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustercertificaterejected
      - alert: MqclusterDevicesOffline
        expr: |
          max by (job, namespace, cluster, mqcluster) (
            mqcluster_cluster_alarms{alarm="devices_offline"}
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_cluster_alarms{alarm="devices_offline"}
          ) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: 'devices have been offline for longer than their role allows'
          description: 'mqcluster alarm list shows their roles.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterdevicesoffline
      - alert: MqclusterAuditLost
        expr: |
          max by (job, namespace, cluster, mqcluster) (
            mqcluster_cluster_alarms{alarm="audit_lost"}
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_cluster_alarms{alarm="audit_lost"}
          ) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: 'audit records are not reaching syslog'
          description: 'mqcluster audit list still has them.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterauditlost
      - alert: MqclusterAlarmWebhookFails
        expr: |
          max by (job, namespace, cluster, mqcluster) (
            mqcluster_cluster_alarms{alarm="alarm_webhook_failed"}
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_cluster_alarms{alarm="alarm_webhook_failed"}
          ) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'a node cannot call the alarm webhook'
          description: 'Built-in alarms may not be reaching anybody. mqcluster status shows the cause.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusteralarmwebhookfails
      - alert: MqclusterAlarm
        expr: |
          max by (job, namespace, cluster, mqcluster, alarm) (
            mqcluster_cluster_alarms
              * on (job, namespace, cluster, instance) group_left (mqcluster) mqcluster:member
            or on (job, namespace, cluster, instance) mqcluster_cluster_alarms
          ) > 0
          and on (alarm) mqcluster_cluster_alarms{alarm=~"split_brain|other_cluster|secrets_differ|apply_differs|members_file|listener_closed|listener_crl|ca_certificate|messages_dropped|connector_partial|topics_silent|history_short|audit_short|tenant_quota|tenant_flood|lagging|link_broken|version_too_old|no_service|clients_gone|acks_slow|consumer_stalled|consumer_gone|share_stalled|queue_near_limit|queue_refusing|delayed_overdue|endpoint_no_holder|endpoint_conflict|endpoint_no_standby|zone_critical|ca_key_missing"}
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'the alarm {{ $labels.alarm }} is active'
          description: 'mqcluster alarm list shows its cause and remedy.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusteralarm
