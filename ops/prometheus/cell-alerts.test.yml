# promtool test rules ops/prometheus/cell-alerts.test.yml
#
# Two cells in one job: each alert compares the nodes of one cell only.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: one cell has no leader, and the other is healthy
    interval: 1m
    input_series:
      - { series: 'kvorum_raft_has_leader{job="kvorum", cell="0", instance="a1", group="1"}', values: '1x5' }
      - { series: 'kvorum_raft_has_leader{job="kvorum", cell="1", instance="b1", group="1"}', values: '0x5' }
    alert_rule_test:
      - eval_time: 3m
        alertname: KvorumNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: kvorum, cell: '1' }
            exp_annotations:
              summary: Cell 1 has no leader
              description: Writes wait. Check that a majority of the voters runs, and that they reach each other.
      - { eval_time: 3m, alertname: KvorumNodeWithoutLeader, exp_alerts: [] }

  - name: the log of one cell is shorter than the log of the other
    interval: 1m
    input_series:
      - { series: 'kvorum_raft_commit_index{job="kvorum", cell="0", instance="a1", group="1"}', values: '9000x10' }
      - { series: 'kvorum_raft_applied_index{job="kvorum", cell="0", instance="a1", group="1"}', values: '9000x10' }
      - { series: 'kvorum_raft_commit_index{job="kvorum", cell="1", instance="b1", group="1"}', values: '20x10' }
      - { series: 'kvorum_raft_applied_index{job="kvorum", cell="1", instance="b1", group="1"}', values: '20x10' }
    alert_rule_test:
      - { eval_time: 10m, alertname: KvorumNodeBehind, exp_alerts: [] }

  # The time of the tests begins at 0, the beginning of 1970.
  - name: only one cell has a recent backup
    interval: 1m
    input_series:
      - { series: 'kvorum_last_backup_seconds{job="kvorum", cell="0", instance="a1", group="1"}', values: '0x10' }
      - { series: 'kvorum_last_backup_seconds{job="kvorum", cell="1", instance="b1", group="1"}', values: '-99999x10' }
    alert_rule_test:
      - eval_time: 10m
        alertname: KvorumBackupTooOld
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, cell: '1' }
            exp_annotations:
              summary: The last backup of cell 1 is older than 26 hours
              description: 'Save one each day: `kvorum snapshot save FILE`.'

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
