# promtool test rules ops/prometheus/quick-alerts.test.yml
#
# Cases in which seconds matter. The others take a sixth of the time with steps of a minute.
rule_files: [alerts.yml]
evaluation_interval: 10s

tests:
  - name: a majority is down, then all members, and then their addresses are gone
    interval: 10s
    input_series:
      - series: 'kvorum_raft_has_leader{job="kvorum", instance="n1", group="1"}'
        values: '1 1 0 0 0 0 stale'
      - series: 'up{job="kvorum", instance="n1"}'
        values: '1x5 0x5 stale'
    alert_rule_test:
      - { eval_time: 20s, alertname: KvorumNoLeader, exp_alerts: [] }
      - eval_time: 40s
        alertname: KvorumNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: kvorum }
            exp_annotations:
              summary: 'The cluster has no leader'
              description: >-
                Writes wait. Start a majority of the voters, and check that they reach each other. If `kvorum
                status` shows a leader, Prometheus reaches no member: check its token and certificates.
      - { eval_time: 50s, alertname: KvorumNodeWithoutLeader, exp_alerts: [] }
      - eval_time: 60s
        alertname: KvorumNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: kvorum }
            exp_annotations:
              summary: 'The cluster has no leader'
              description: >-
                Writes wait. Start a majority of the voters, and check that they reach each other. If `kvorum
                status` shows a leader, Prometheus reaches no member: check its token and certificates.
      - eval_time: 120s
        alertname: KvorumNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: kvorum }
            exp_annotations:
              summary: 'The cluster has no leader'
              description: >-
                Writes wait. Start a majority of the voters, and check that they reach each other. If `kvorum
                status` shows a leader, Prometheus reaches no member: check its token and certificates.

  - name: all members stop at once
    interval: 10s
    input_series:
      - series: 'kvorum_raft_has_leader{job="kvorum", instance="n1", group="1"}'
        values: '1 1 stale _x3 1x3'
      - series: 'up{job="kvorum", instance="n1"}'
        values: '1 1 0x3 1x3'
    alert_rule_test:
      - { eval_time: 20s, alertname: KvorumNoLeader, exp_alerts: [] }
      - eval_time: 30s
        alertname: KvorumNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: kvorum }
            exp_annotations:
              summary: 'The cluster has no leader'
              description: >-
                Writes wait. Start a majority of the voters, and check that they reach each other. If `kvorum
                status` shows a leader, Prometheus reaches no member: check its token and certificates.
      - { eval_time: 70s, alertname: KvorumNoLeader, exp_alerts: [] }

  - name: one node is cut off
    interval: 30s
    input_series:
      - { series: 'up{job="kvorum", instance="n1"}', values: '1x10' }
      - { series: 'kvorum_raft_has_leader{job="kvorum", instance="n1", group="1"}', values: '1x10' }
      - { series: 'kvorum_raft_has_leader{job="kvorum", instance="n2", group="1"}', values: '0x10' }
    alert_rule_test:
      - { eval_time: 2m, alertname: KvorumNoLeader, exp_alerts: [] }
      - eval_time: 2m
        alertname: KvorumNodeWithoutLeader
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n2, group: '1' }
            exp_annotations:
              summary: n2 knows no leader
              description: Other nodes do. Check the network of this node, and its log.

  - name: credentials end, and a token that was just renewed raises nothing
    interval: 10s
    input_series:
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumCredentialExpires", subject="token orders"}'
        values: '1x11 stale'
      - series: 'kvorum_finding{job="kvorum", instance="n2", alert="KvorumCredentialExpires", subject="token orders"}'
        values: '1x11 stale'
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumCredentialExpires", subject="token backup"}'
        values: '_x4 1x4 stale'
      - series: 'kvorum_finding{job="kvorum", instance="n3", alert="KvorumCertificateExpires"}'
        values: '1x36'
      - series: 'kvorum_finding{job="kvorum", instance="n3", alert="KvorumCertificateRefused"}'
        values: '2x36'
      # The key was copied before the certificate.
      - series: 'kvorum_finding{job="kvorum", instance="n2", alert="KvorumCertificateRefused"}'
        values: '_x24 2x12'
    alert_rule_test:
      - eval_time: 80s
        alertname: KvorumCredentialExpires
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, subject: token orders }
            exp_annotations:
              summary: 'A credential expires soon: token orders'
              description: '`kvorum doctor` says when. Follow docs/operate/credentials.md; no restart is needed.'
      - { eval_time: 2m, alertname: KvorumCredentialExpires, exp_alerts: [] }
      - eval_time: 10s
        alertname: KvorumCertificateExpires
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n3, alert: KvorumCertificateExpires }
            exp_annotations:
              summary: The certificate of n3 expires soon
              description: '`kvorum doctor` says when. Run `kvorum init` and install its files, or replace the files of --tls-cert and --tls-key.'
      - eval_time: 6m
        alertname: KvorumCertificateRefused
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n3, alert: KvorumCertificateRefused }
            exp_annotations:
              summary: n3 cannot use its new certificate
              description: It serves the former one. The log of the node has the reason. Replace the files again.
