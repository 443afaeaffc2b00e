# Unit tests of the rules that wait for days. Evaluated every 15 s they would take a minute.
rule_files: [mqcluster.rules.yaml]
evaluation_interval: 4m
tests:
  # A backup that fails, and one that nobody made for long. Series of a test begin at the
  # epoch: the time of 1 is two days ago after two days.
  - interval: 4m
    input_series:
      - {series: 'mqcluster_backup_failures_total{instance="a"}', values: '0x900 1x150'}
      - {series: 'mqcluster_backup_last_success_timestamp_seconds{instance="a"}', values: '1x1050'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="MqclusterBackupOld",alertstate="firing"})', eval_time: 40h, exp_samples: []}
      - {expr: 'count(ALERTS{alertname="MqclusterBackupOld",alertstate="firing"})', eval_time: 50h, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: 'count(ALERTS{alertname="MqclusterBackupFails"})', eval_time: 59h, exp_samples: []}
      - {expr: 'count(ALERTS{alertname="MqclusterBackupFails"})', eval_time: 62h, exp_samples: [{labels: '{}', value: 1}]}

  # The cluster's own backup alarms, which also cover external jobs and nodes that are down.
  - interval: 4m
    input_series:
      - {series: 'mqcluster_cluster_alarms{instance="b",alarm="backup_failed"}', values: '0x5 1x5 0x40'}
      - {series: 'mqcluster_cluster_alarms{instance="b",alarm="backup_stale"}', values: '0x15 1x5 0x40'}
      - {series: 'mqcluster_cluster_alarms{instance="b",alarm="backup_incomplete"}', values: '0x25 1x5 0x40'}
    promql_expr_test:
      - {expr: 'count by (alertname) (ALERTS{alertname=~"MqclusterBackup.*",alertstate="firing"})', eval_time: 40m, exp_samples: [{labels: '{alertname="MqclusterBackupFails"}', value: 1}]}
      - {expr: 'count by (alertname) (ALERTS{alertname=~"MqclusterBackup.*",alertstate="firing"})', eval_time: 80m, exp_samples: [{labels: '{alertname="MqclusterBackupStale"}', value: 1}]}
      - {expr: 'count by (alertname) (ALERTS{alertname=~"MqclusterBackup.*",alertstate="firing"})', eval_time: 120m, exp_samples: [{labels: '{alertname="MqclusterBackupIncomplete"}', value: 1}]}

  # One version for all is no news, two for more than a day are.
  - interval: 4m
    input_series:
      - {series: 'mqcluster_node_info{instance="a",version="v1"}', values: '1x900'}
      - {series: 'mqcluster_node_info{instance="b",version="v1"}', values: '1x150'}
      - {series: 'mqcluster_node_info{instance="b",version="v2"}', values: '_x151 1x750'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="MqclusterVersionsDiffer",alertstate="firing"})', eval_time: 20h, exp_samples: []}
      - {expr: 'count(ALERTS{alertname="MqclusterVersionsDiffer",alertstate="firing"})', eval_time: 40h, exp_samples: [{labels: '{}', value: 1}]}
