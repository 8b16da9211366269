# promtool test rules ops/prometheus/cell-alerts.test.yml
#
# Two cells in one job: each alert compares the nodes of one cell only.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: one cell has no leader, and the other is healthy
    interval: 1m
    input_series:
      - series: 'up{job="kvorum", cell="0", instance="a1"}'
        values: '1x5'
      - series: 'up{job="kvorum", cell="1", instance="b1"}'
        values: '1x5'
      - { series: 'kvorum_raft_has_leader{job="kvorum", cell="0", instance="a1", group="1"}', values: '1x5' }
      - { series: 'kvorum_raft_has_leader{job="kvorum", cell="1", instance="b1", group="1"}', values: '0x5' }
    alert_rule_test:
      - eval_time: 3m
        alertname: KvorumNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: kvorum, cell: '1' }
            exp_annotations:
              summary: 'Cell 1 has no leader'
              description: >-
                Writes wait. Start a majority of the voters, and check that they reach each other. If `kvorum
                status` shows a leader, Prometheus reaches no member: check its token and certificates.
      - { eval_time: 3m, alertname: KvorumNodeWithoutLeader, exp_alerts: [] }

  - name: all pods of one cell are gone, and the other cell is healthy
    interval: 5m
    input_series:
      - { series: 'up{job="kvorum", cell="0", instance="a1"}', values: '1x15' }
      - { series: 'kvorum_raft_has_leader{job="kvorum", cell="0", instance="a1", group="1"}', values: '1x15' }
      - { series: 'up{job="kvorum", cell="1", instance="b1"}', values: '1 stale' }
      - { series: 'kvorum_raft_has_leader{job="kvorum", cell="1", instance="b1", group="1"}', values: '1 stale' }
      # The same node before it got its label.
      - { series: 'up{job="kvorum", instance="a1"}', values: '1 stale' }
    promql_expr_test:
      - expr: count by (cell) (ALERTS{alertname="KvorumNoLeader", alertstate="firing"})
        eval_time: 7m
        exp_samples: [{ labels: '{cell="1"}', value: 1 }]
      - expr: count by (cell) (ALERTS{alertname="KvorumNoLeader", alertstate="firing"})
        eval_time: 70m
        exp_samples: [{ labels: '{cell="1"}', value: 1 }]

  - name: the log of one cell is shorter than the log of the other
    interval: 1m
    input_series:
      - { series: 'kvorum_raft_commit_index{job="kvorum", cell="0", instance="a1", group="1"}', values: '9000x10' }
      - { series: 'kvorum_raft_applied_index{job="kvorum", cell="0", instance="a1", group="1"}', values: '9000x10' }
      - { series: 'kvorum_raft_commit_index{job="kvorum", cell="1", instance="b1", group="1"}', values: '20x10' }
      - { series: 'kvorum_raft_applied_index{job="kvorum", cell="1", instance="b1", group="1"}', values: '20x10' }
    alert_rule_test:
      - { eval_time: 10m, alertname: KvorumNodeBehind, exp_alerts: [] }

  - name: only one cell has a recent backup
    interval: 1m
    input_series:
      - series: 'kvorum_finding{job="kvorum", cell="1", instance="b1", alert="KvorumBackupTooOld", subject="full"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 10m
        alertname: KvorumBackupTooOld
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, cell: '1', subject: full }
            exp_annotations:
              summary: 'No backup of cell 1 has been confirmed in time, reason: full'
              description: >-
                Look for `backup failed` in the logs of the members. Without --backup-to, check your own job: after
                any other way than `kvorum snapshot save FILE`, it must end with `kvorum snapshot confirm`.

  - name: the instances of a service do not reach one cell
    interval: 1m
    input_series:
      - { series: 'kvorum_kit_cell_up{job="orders", cell="0", instance="o1"}', values: '1x4' }
      - { series: 'kvorum_kit_cell_up{job="orders", cell="1", instance="o1"}', values: '1 0x3' }
      - { series: 'kvorum_kit_cell_up{job="orders", cell="1", instance="o2"}', values: '1 0x3' }
    alert_rule_test:
      - { eval_time: 2m, alertname: KvorumCellUnreachable, exp_alerts: [] }
      - eval_time: 3m
        alertname: KvorumCellUnreachable
        exp_alerts:
          - exp_labels: { severity: warning, job: orders, cell: '1' }
            exp_annotations:
              summary: 'orders: 2 instances do not reach cell 1'
              description: If no instance does, the runs and events of this cell wait. See `kvorum status --cells`.
