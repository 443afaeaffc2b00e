# Alerts for mqcluster. What each means and what to do is in docs/runbook.md, under its
# name. The scrape job is to be called mqcluster; promtool checks this file
# (make check-rules), and a test that every series in it exists.
groups:
  - name: mqcluster
    rules:
      - alert: MqclusterNodeUnreachable
        expr: 'up{job="mqcluster"} == 0'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} does not answer'
          description: 'Its /metrics cannot be read.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusternodeunreachable
      - alert: MqclusterNodeNotReady
        expr: 'mqcluster_node_ready == 0 and mqcluster_node_draining == 0'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} serves no clients'
          description: 'It holds no lease, lags, or is starting; a drain is not counted.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusternodenotready
      - alert: MqclusterNoLeader
        expr: 'sum(mqcluster_consensus_leader) == 0'
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: 'the cluster has no leader'
          description: 'Nothing is acknowledged and nobody is let in.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusternoleader
      - alert: MqclusterMemberDown
        expr: 'max(sum by (instance) (mqcluster_cluster_members{state="down"})) > 0'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} members of the cluster are down'
          description: 'By the log: their incarnation has ended.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustermemberdown
      - alert: MqclusterNoSpareVoter
        expr: 'max(mqcluster_consensus_voters) >= 3 and max(sum by (instance) (mqcluster_cluster_members{state="up",voter="true"})) <= floor(max(mqcluster_consensus_voters) / 2) + 1'
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: 'one more failure stops the cluster'
          description: 'No more voters are up than a majority needs.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusternosparevoter
      - alert: MqclusterLeaderChanges
        expr: 'max(increase(mqcluster_consensus_leader_changes_total[15m])) > 4'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: 'the leader changed {{ $value | printf "%.0f" }} times in 15 minutes'
          description: 'Elections come from slow disks, starved processes or lost packets between the nodes.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterleaderchanges
      - alert: MqclusterMemberLags
        expr: 'mqcluster_consensus_member_lag_entries > 10000'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.member }} is {{ $value }} entries behind'
          description: 'It has not applied what is committed.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustermemberlags
      - alert: MqclusterCommitSlow
        expr: 'histogram_quantile(0.99, sum by (instance, le) (rate(mqcluster_broker_stage_seconds_bucket{stage="commit"}[5m]))) > 0.5'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'messages of {{ $labels.instance }} wait {{ $value | humanizeDuration }} for their commit'
          description: 'The 99th percentile from the submission to the apply.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustercommitslow
      - alert: MqclusterLogDiskSlow
        expr: 'histogram_quantile(0.99, sum by (instance, le) (rate(mqcluster_consensus_store_seconds_bucket[5m]))) > 0.2'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'the disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a synced write'
          description: 'The 99th percentile of writes of the log.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterlogdiskslow
      - alert: MqclusterApplySlow
        expr: 'histogram_quantile(0.99, sum by (instance, le) (rate(mqcluster_consensus_apply_batch_seconds_bucket[5m]))) > 0.5'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} takes {{ $value | humanizeDuration }} to apply a batch'
          description: 'The 99th percentile of batches of entries.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterapplyslow
      - alert: MqclusterProposalsPileUp
        expr: 'mqcluster_consensus_items_queued > 8000'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} items wait on {{ $labels.instance }} to be sent to the leader'
          description: 'Publishers are held back when there are 16,384.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterproposalspileup
      - alert: MqclusterDiskLow
        expr: 'mqcluster_node_storage_room == 1'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'the disk of {{ $labels.instance }} is nearly full'
          description: 'It is below storage.low: the node does not lead.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterdisklow
      - alert: MqclusterDiskFull
        expr: 'mqcluster_node_storage_room == 2'
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: 'the disk of {{ $labels.instance }} is full up to its reserve'
          description: 'The node stores nothing more and serves nobody.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterdiskfull
      - alert: MqclusterSnapshotDamaged
        expr: 'mqcluster_consensus_snapshots_damaged_total > 0 unless mqcluster_consensus_snapshots_damaged_total == mqcluster_consensus_snapshots_damaged_total offset 1d'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: 'a snapshot of {{ $labels.instance }} was damaged'
          description: 'The node replaces it. Check its disk.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustersnapshotdamaged
      - alert: MqclusterPublishesRefused
        expr: 'max(mqcluster_node_storage_refusing) == 1'
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: 'durable publishes are refused'
          description: 'The cluster cannot do without a disk that is nearly full.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterpublishesrefused
      - alert: MqclusterQueuesGiveUp
        expr: 'sum by (reason) (increase(mqcluster_queue_dropped_total[10m])) > 0'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value | printf "%.0f" }} queued messages were given up in 10 minutes ({{ $labels.reason }})'
          description: 'A limit was reached, or they grew too old; the oldest went.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterqueuesgiveup
      - alert: MqclusterQueuesNearLimit
        expr: 'mqcluster_queue_stored_messages > on (instance) 0.8 * mqcluster_queue_limit{limit="total_messages"} or mqcluster_queue_stored_bytes > on (instance) 0.8 * mqcluster_queue_limit{limit="total_bytes"}'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'the queues of {{ $labels.instance }} are at 80% of what may wait'
          description: 'Sessions are away, or read more slowly than is published.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterqueuesnearlimit
      - alert: MqclusterMessagesDropped
        expr: 'sum by (instance, reason) (rate(mqcluster_broker_dropped_messages_total{reason!~"expired|publish_denied|receive_denied"}[5m])) > 10'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} drops {{ $value | printf "%.0f" }} messages a second ({{ $labels.reason }})'
          description: 'Of QoS 0, or for sessions that end with their connection; others wait in the log.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustermessagesdropped
      - alert: MqclusterForwardDrops
        expr: 'sum by (instance, reason) (rate(mqcluster_forward_dropped_messages_total[5m])) > 10'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} cannot forward {{ $value | printf "%.0f" }} QoS 0 messages a second ({{ $labels.reason }})'
          description: 'A peer is down, or takes less than is sent.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterforwarddrops
      - alert: MqclusterPeersApart
        expr: 'mqcluster_forward_connected_peers < on (instance) (sum by (instance) (mqcluster_cluster_members{state="up"}) - 1)'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has no road to some node that is up'
          description: 'QoS 0 messages do not reach its clients.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterpeersapart
      - alert: MqclusterGossipApart
        expr: 'mqcluster_gossip_alive_peers < on (instance) (sum by (instance) (mqcluster_cluster_members{state="up"}) - 1)'
        for: 5m
        labels:
          severity: info
        annotations:
          summary: 'gossip of {{ $labels.instance }} misses a node that is up'
          description: 'Digests and loads of that node are old.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustergossipapart
      - alert: MqclusterNodeRebuilt
        expr: 'mqcluster_node_rebuilt == 1'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} had corrupt or diverged data'
          description: 'It rebuilds itself. Check its disk and memory.'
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
      - alert: MqclusterClockOff
        expr: 'max by (member) (abs(mqcluster_consensus_member_clock_offset_seconds)) > 5'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'the clock of {{ $labels.member }} is {{ $value | humanizeDuration }} off the leader''s'
          description: 'Certificates and the times in logs go by it.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterclockoff
      - alert: MqclusterCertificateEnds
        expr: 'mqcluster_tls_certificate_days_left{certificate!="node"} < 21 or mqcluster_tls_certificate_days_left{certificate="node"} < 5'
        for: 1h
        labels:
          severity: critical
        annotations:
          summary: 'certificate {{ $labels.certificate }} of {{ $labels.instance }} ends in {{ $value | printf "%.1f" }} days'
          description: 'After that no handshake with it succeeds.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustercertificateends
      - alert: MqclusterClientCertificatesEnd
        expr: 'max(mqcluster_tls_issued_certificates{state="expiring"}) > 0'
        for: 1h
        labels:
          severity: info
        annotations:
          summary: '{{ $value }} client certificates end within 30 days'
          description: 'Their devices are locked out then.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterclientcertificatesend
      - alert: MqclusterMemoryHigh
        expr: 'mqcluster_node_memory_used_bytes > 0.9 * mqcluster_node_memory_limit_bytes'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} uses 90% of its memory'
          description: 'At its limit it refuses new connections.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustermemoryhigh
      - alert: MqclusterClientsRefused
        expr: 'mqcluster_node_refusing_clients == 1'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} refuses new clients'
          description: 'Its memory is short.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterclientsrefused
      - alert: MqclusterConnectionsNearLimit
        expr: 'mqcluster_broker_connections > 0.9 * mqcluster_node_max_connections and mqcluster_node_max_connections > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has 90% of the connections that it takes'
          description: 'limits.max_connections.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterconnectionsnearlimit
      - alert: MqclusterConnectionsRefused
        expr: 'sum by (instance, reason) (rate(mqcluster_listener_refused_total[5m])) > 5'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} refuses {{ $value | printf "%.0f" }} connections a second ({{ $labels.reason }})'
          description: 'Before anybody has sent a CONNECT.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterconnectionsrefused
      - alert: MqclusterBadCredentials
        expr: 'sum(rate(mqcluster_broker_refused_credentials_total[5m])) > 5'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value | printf "%.0f" }} logins a second fail'
          description: 'A fleet has an old password, or somebody guesses.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterbadcredentials
      - alert: MqclusterDevicesRefused
        expr: 'max(mqcluster_cluster_alarms{alarm="clients_refused"}) > 0'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'devices are refused again and again'
          description: 'mqcluster problems says which, why, and what to do.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterdevicesrefused
      - alert: MqclusterClientIdFlaps
        expr: 'max(mqcluster_cluster_alarms{alarm="client_id_flaps"}) > 0'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'two devices share a client id'
          description: 'Each ends the connection of the other, again and again.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterclientidflaps
      - alert: MqclusterStrangerAtTheMesh
        expr: 'increase(mqcluster_mesh_handshakes_total{direction="in",result="refused"}[15m]) > 20'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: 'strangers knock at the mesh port of {{ $labels.instance }}'
          description: 'Only nodes of the cluster have business there.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterstrangeratthemesh
      - alert: MqclusterPanics
        expr: 'increase(mqcluster_broker_panics_total[1h]) > 0 or sum by (instance) (increase(mqcluster_listener_panics_total[1h])) > 0 or sum by (instance) (increase(mqcluster_mesh_panics_total[1h])) > 0'
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: 'a connection of {{ $labels.instance }} ended in a panic'
          description: 'That is a bug; the stack is in the log.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterpanics
      - alert: MqclusterBackupFails
        expr: 'increase(mqcluster_backup_failures_total[6h]) > 0 or on () max(mqcluster_cluster_alarms{alarm="backup_failed"}) > 0'
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: 'a scheduled backup{{ with $labels.instance }} of {{ . }}{{ end }} failed'
          description: 'It is tried again.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterbackupfails
      - alert: MqclusterBackupStale
        expr: 'max(mqcluster_cluster_alarms{alarm="backup_stale"}) > 0'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'a scheduled backup is overdue'
          description: 'mqcluster status names the schedule.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterbackupstale
      - alert: MqclusterBackupIncomplete
        expr: 'max(mqcluster_cluster_alarms{alarm="backup_incomplete"}) > 0'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'scheduled backups lack the CA key'
          description: 'A restore would lock out devices.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterbackupincomplete
      - alert: MqclusterBackupOld
        expr: 'time() - max(mqcluster_backup_last_success_timestamp_seconds) > 172800'
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: 'the newest backup is older than two days'
          description: 'By all nodes that make some.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterbackupold
      - alert: MqclusterVersionsDiffer
        expr: 'count(count by (version) (mqcluster_node_info)) > 1'
        for: 24h
        labels:
          severity: info
        annotations:
          summary: 'the nodes run different versions since a day'
          description: 'New features wait until all have the new one.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterversionsdiffer
      - alert: MqclusterConnectorDown
        expr: 'max by (connector) (mqcluster_connector_running) == 0 unless max by (connector) (mqcluster_connector_paused) == 1'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'connector {{ $labels.connector }} does not deliver'
          description: 'mqcluster connector show says why. Its messages wait.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterconnectordown
      - alert: MqclusterConnectorBehind
        expr: 'min by (connector) (mqcluster_connector_backlog_age_seconds) > 300'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'messages have waited for connector {{ $labels.connector }} for more than five minutes'
          description: 'They take room on the disk of every node.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterconnectorbehind
      - alert: MqclusterConnectorRefuses
        expr: 'min by (connector) (mqcluster_connector_refused_messages) > 0'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'connector {{ $labels.connector }} could not deliver some messages'
          description: 'mqcluster connector refused says which, and why; --retry delivers them again.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterconnectorrefuses
      - alert: MqclusterConnectorLoses
        expr: 'max by (connector) (delta(mqcluster_connector_outcome_messages{outcome=~"dropped|expired"}[15m])) > 0'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'messages of connector {{ $labels.connector }} were dropped or expired'
          description: 'mqcluster connector show has the counts and the queue limit.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclusterconnectorloses
      - alert: MqclusterSourceDown
        expr: 'mqcluster_node_sources_down > 0'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} cannot ask a source of users'
          description: 'mqcluster source test says why. Known users log in until auth.sources.max_age has passed.'
          runbook_url: https://github.com/mqcluster/mqcluster/blob/main/docs/runbook.md#mqclustersourcedown
