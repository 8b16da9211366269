# promtool test rules ops/prometheus/alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: Prometheus has not scraped yet; later the addresses are gone for hours
    interval: 1m
    input_series:
      - { series: 'kvorum_raft_has_leader{job="kvorum", instance="n1", group="1"}', values: '_ _ 1 stale' }
      - { series: 'up{job="kvorum", instance="n1"}', values: '_ _ 1 stale' }
    alert_rule_test:
      - { eval_time: 1m, alertname: KvorumNoLeader, exp_alerts: [] }
      - eval_time: 70m
        alertname: KvorumNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: kvorum }
            exp_annotations:
              summary: 'The cluster has no leader'
              description: >-
                Writes wait. Start a majority of the voters, and check that they reach each other. If `kvorum
                status` shows a leader, Prometheus reaches no member: check its token and certificates.

  - name: a voter is down for six minutes, and is removed; a node that is cut off blames nobody
    interval: 1m
    input_series:
      - series: 'up{job="kvorum", instance="n3"}'
        values: '1 0x6'
      - series: 'kvorum_raft_has_leader{job="kvorum", instance="n1", group="1"}'
        values: '1x9'
      - series: 'kvorum_raft_has_leader{job="kvorum", instance="n4", group="1"}'
        values: '0x9'
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumVoterUnreachable", subject="n3"}'
        values: '_ 1x6 stale'
      - series: 'kvorum_finding{job="kvorum", instance="n4", alert="KvorumVoterUnreachable", subject="n1"}'
        values: '1x9'
    alert_rule_test:
      - { eval_time: 5m, alertname: KvorumNodeDown, exp_alerts: [] }
      - eval_time: 6m
        alertname: KvorumNodeDown
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n3 }
            exp_annotations:
              summary: 'n3 does not answer'
              description: >-
                Another failure may stop the cluster. Start the node, or replace the member.
      - { eval_time: 5m, alertname: KvorumVoterUnreachable, exp_alerts: [] }
      - eval_time: 6m
        alertname: KvorumVoterUnreachable
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, subject: n3 }
            exp_annotations:
              summary: 'The voter n3 is unreachable'
              description: >-
                Another failure may stop the cluster. Start the node, or replace the member.
      - { eval_time: 8m, alertname: KvorumVoterUnreachable, exp_alerts: [] }

  - name: fewer than three instances vote
    interval: 1m
    input_series:
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumFewVoters"}'
        values: '_ 1x6 stale'
    alert_rule_test:
      - { eval_time: 5m, alertname: KvorumFewVoters, exp_alerts: [] }
      - eval_time: 6m
        alertname: KvorumFewVoters
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum }
            exp_annotations:
              summary: 'Fewer than three instances vote'
              description: The loss of one voter ends the cluster. Run at least three instances.
      - { eval_time: 8m, alertname: KvorumFewVoters, exp_alerts: [] }

  - name: elections follow each other, and a member is sick
    interval: 1m
    input_series:
      - series: 'kvorum_raft_term{job="kvorum", instance="n1", group="1"}'
        values: '1+1x15'
      - series: 'kvorum_store_batches_total{job="kvorum", instance="n1"}'
        values: '9 1 9 1 9 1 9 1 9 1 9 1 9 1 9 1'
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumMemberSick"}'
        values: '1x15'
      - series: 'kvorum_finding{job="kvorum", instance="n2", alert="KvorumMemberSick"}'
        values: '1x5 stale'
    alert_rule_test:
      - eval_time: 15m
        alertname: KvorumFrequentElections
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum }
            exp_annotations:
              summary: '15 elections in 15 minutes'
              description: >-
                A slow disk, a busy processor or the network interrupts the heartbeats of the leader.
      - { eval_time: 9m, alertname: KvorumMemberSick, exp_alerts: [] }
      - eval_time: 11m
        alertname: KvorumMemberSick
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n1, alert: KvorumMemberSick }
            exp_annotations:
              summary: 'n1 works much worse than the other voters'
              description: >-
                If another voter fails, each write waits for this one. `kvorum doctor` names the cause: disk,
                processor or network. Mend the host, or replace the member.

  - name: a rolling restart and a replacement take four elections
    interval: 1m
    input_series:
      - { series: 'kvorum_raft_term{job="kvorum", instance="n1", group="1"}', values: '1+1x4' }
      - { series: 'kvorum_store_batches_total{job="kvorum", instance="n1"}', values: '9 1 2 3 1' }
      - { series: 'kvorum_store_batches_total{job="kvorum", instance="n2"}', values: '9 9 1 2 3' }
      - { series: 'kvorum_store_batches_total{job="kvorum", instance="n3"}', values: '9 9 9 1 2' }
    alert_rule_test:
      - { eval_time: 4m, alertname: KvorumFrequentElections, exp_alerts: [] }

  - name: a deploy with new names takes five elections
    interval: 1m
    input_series:
      - { series: 'kvorum_raft_term{job="kvorum", instance="new", group="1"}', values: '1+1x5' }
      - { series: 'kvorum_store_batches_total{job="kvorum", instance="new"}', values: '1+1x5' }
      - { series: 'kvorum_store_batches_total{job="kvorum", instance="old1"}', values: '9 9 stale' }
      - { series: 'kvorum_store_batches_total{job="kvorum", instance="old2"}', values: '9 9 9 stale' }
    alert_rule_test:
      - { eval_time: 5m, alertname: KvorumFrequentElections, exp_alerts: [] }

  - name: a disk hangs
    interval: 1m
    input_series:
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumSlowDisk"}'
        values: '_ 1 2x10'
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumMemberStalled", subject="disk"}'
        values: '_ _ 2x10'
      - series: 'kvorum_finding{job="kvorum", instance="n2", alert="KvorumMemberStalled", subject="snapshot"}'
        values: '1x3 stale'
    alert_rule_test:
      - eval_time: 6m
        alertname: KvorumSlowDisk
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n1, alert: KvorumSlowDisk }
            exp_annotations:
              summary: 'The disk of n1 is slow'
              description: >-
                Each write waits for the disks of a majority. Look for errors in `dmesg`, and use a local SSD.
      - { eval_time: 6m, alertname: KvorumMemberStalled, exp_alerts: [] }
      - eval_time: 8m
        alertname: KvorumMemberStalled
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n1, alert: KvorumMemberStalled, subject: disk }
            exp_annotations:
              summary: 'n1 applies nothing: it waits for its disk'
              description: >-
                Treat the member as if it were down. Check its disk and its network, and see its log.

  - name: a disk fills up
    interval: 1m
    input_series:
      - series: 'kvorum_disk_free_bytes{job="kvorum", instance="n1"}'
        values: '5368709120x6 1073741824x3'
      - series: 'kvorum_disk_free_bytes{job="kvorum", instance="n2"}'
        values: '5368709120x10'
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumDiskFilling"}'
        values: '1x6 2x3'
    alert_rule_test:
      - eval_time: 6m
        alertname: KvorumDiskFilling
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n1 }
            exp_annotations:
              summary: 'The disk of n1 has 5GiB left'
              description: >-
                Without space, the node stops. Delete other files, or enlarge the disk.
      - { eval_time: 6m, alertname: KvorumDiskFull, exp_alerts: [] }
      - eval_time: 9m
        alertname: KvorumDiskFull
        exp_alerts:
          - exp_labels: { severity: critical, job: kvorum, instance: n1 }
            exp_annotations:
              summary: 'The disk of n1 is almost full: 1GiB left'
              description: >-
                The node is about to stop. Delete other files, or enlarge the disk.

  - name: a single repair of three minutes pages nobody
    interval: 1m
    input_series:
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumRepairOverdue"}'
        values: '_ 2 2 2 stale'
      - series: 'kvorum_finding{job="kvorum", instance="n2", alert="KvorumReplicaDiverged"}'
        values: '_ 2 2 2 2 stale'
    alert_rule_test:
      - { eval_time: 3m, alertname: KvorumReplicaDiverged, exp_alerts: [] }
      - { eval_time: 3m, alertname: KvorumRepairOverdue, exp_alerts: [] }
      - { eval_time: 4m, alertname: KvorumReplicaDiverged, exp_alerts: [] }
      - { eval_time: 10m, alertname: KvorumRepairOverdue, exp_alerts: [] }

  - name: two clusters serve
    interval: 1m
    input_series:
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumTwoClusters"}'
        values: '_ 2x5'
    alert_rule_test:
      - { eval_time: 1m, alertname: KvorumTwoClusters, exp_alerts: [] }
      - eval_time: 3m
        alertname: KvorumTwoClusters
        exp_alerts:
          - exp_labels: { severity: critical, job: kvorum, instance: n1, alert: KvorumTwoClusters }
            exp_annotations:
              summary: 'n1 meets another cluster'
              description: >-
                Both may grant the same lock. Its log names the other cluster. Stop one of the two.

  - name: a mark lasts, repairs repeat, and a log is damaged
    interval: 1m
    input_series:
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumRepairOverdue"}'
        values: '_ 2x11'
      - series: 'kvorum_finding{job="kvorum", instance="n2", alert="KvorumRepeatedRepairs"}'
        values: '_x6 1x6'
      - series: 'kvorum_finding{job="kvorum", instance="n3", alert="KvorumLogDamaged"}'
        values: '_ _ 2x10'
    alert_rule_test:
      - { eval_time: 1m, alertname: KvorumLogDamaged, exp_alerts: [] }
      - { eval_time: 5m, alertname: KvorumRepairOverdue, exp_alerts: [] }
      - eval_time: 7m
        alertname: KvorumRepairOverdue
        exp_alerts:
          - exp_labels: { severity: critical, job: kvorum, instance: n1, alert: KvorumRepairOverdue }
            exp_annotations:
              summary: 'n1 has not repaired its state'
              description: >-
                It needs a healthy member, and room for a second copy of the state. See its log.
      - eval_time: 7m
        alertname: KvorumRepeatedRepairs
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n2, alert: KvorumRepeatedRepairs }
            exp_annotations:
              summary: 'n2 has repaired its state more than once in a day'
              description: >-
                Its disk or its memory is failing. Move the member to another machine.
      - eval_time: 3m
        alertname: KvorumLogDamaged
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n3, alert: KvorumLogDamaged }
            exp_annotations:
              summary: 'The log of n3 is damaged'
              description: >-
                The member cannot repair its log, and may not start again. Replace it.

  - name: the store fills up, applies late and refuses
    interval: 1m
    input_series:
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumStoreFilling"}'
        values: '1x10 2x2'
      - series: 'kvorum_finding{job="kvorum", instance="n2", alert="KvorumStoreFilling"}'
        values: '1x10 2x2'
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumApplyLags"}'
        values: '1x12'
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumReplicaDiverged"}'
        values: '_x6 2x7'
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumBackupTooOld"}'
        values: '1x12'
      - series: 'kvorum_finding{job="kvorum", instance="n2", alert="KvorumBackupTooOld"}'
        values: '1x12'
      - { series: 'kvorum_http_shed_total{job="kvorum", instance="n1", reason="requests"}', values: '0+120x12' }
      - {
          series: 'kvorum_peer_refused_total{job="kvorum", instance="n1", code="ERR_WRONG_SECRET"}',
          values: '0 0 1x10',
        }
    alert_rule_test:
      - eval_time: 10m
        alertname: KvorumStoreFilling
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum }
            exp_annotations:
              summary: 'The store takes more than 80 % of its quota, or of a limit'
              description: >-
                At 100 % new keys, leases or counters are refused. Run `kvorum doctor`, which says what to delete.
      - eval_time: 12m
        alertname: KvorumStoreFilling
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum }
            exp_annotations:
              summary: 'The store takes more than 95 % of its quota, or of a limit'
              description: >-
                At 100 % new keys, leases or counters are refused. Run `kvorum doctor`, which says what to delete.
      - eval_time: 10m
        alertname: KvorumBackupTooOld
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum }
            exp_annotations:
              summary: 'No backup has been confirmed in time'
              description: >-
                Look for `backup failed` in the logs of the members. Without --backup-to, check your own job: after
                any other way than `kvorum snapshot save FILE`, it must end with `kvorum snapshot confirm`.
      - eval_time: 10m
        alertname: KvorumApplyLags
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n1, alert: KvorumApplyLags }
            exp_annotations:
              summary: 'n1 applies its entries late'
              description: >-
                The node cannot keep up with the writes. Write less, or give it a faster machine.
      - { eval_time: 5m, alertname: KvorumReplicaDiverged, exp_alerts: [] }
      - eval_time: 10m
        alertname: KvorumReplicaDiverged
        exp_alerts:
          - exp_labels: { severity: critical, job: kvorum }
            exp_annotations:
              summary: The states of members differ
              description: No member is being repaired. The log of each node names the members that differ.
      - eval_time: 11m
        alertname: KvorumRefusedRequests
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n1, reason: requests }
            exp_annotations:
              summary: n1 refuses 2 requests a second
              description: The limit is requests.
      - eval_time: 10m
        alertname: KvorumRefusedPeers
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n1, code: ERR_WRONG_SECRET }
            exp_annotations:
              summary: n1 has refused a peer with a wrong secret
              description: A node has an old secret, or a stranger dials the peer port.

  - name: the policy admits callers without a token, and a change of the secret is left unfinished
    interval: 1m
    input_series:
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumOpenToAnonymous"}'
        values: '1x6'
      - series: 'kvorum_finding{job="kvorum", instance="n2", alert="KvorumOpenToAnonymous"}'
        values: '1x6'
      - series: 'kvorum_finding{job="kvorum", instance="n1", alert="KvorumSecretsDiffer"}'
        values: '2x61'
    alert_rule_test:
      - { eval_time: 4m, alertname: KvorumOpenToAnonymous, exp_alerts: [] }
      - eval_time: 6m
        alertname: KvorumOpenToAnonymous
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum }
            exp_annotations:
              summary: Callers without a token may write all keys, or remove members
              description: Remove the principal `anonymous` from the access policy, or limit it to some prefixes.
      - { eval_time: 59m, alertname: KvorumSecretsDiffer, exp_alerts: [] }
      - eval_time: 61m
        alertname: KvorumSecretsDiffer
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum }
            exp_annotations:
              summary: The members have different secrets
              description: A change of the secret is unfinished. `kvorum doctor` names the members, and the step that is due.

  - name: a caller guesses tokens, another one lacks a permission, and the audit log has no space
    interval: 1m
    input_series:
      - series: 'kvorum_http_requests_total{job="kvorum", instance="n1", method="GET", route="/v1/kv/{key}", status="401"}'
        values: '0x5 0+60x10'
      - series: 'kvorum_http_requests_total{job="kvorum", instance="n1", method="PUT", route="/v1/kv/{key}", status="403"}'
        values: '0+1x15'
      - series: 'kvorum_http_requests_total{job="kvorum", instance="n1", method="GET", route="/v1/kv/{key}", status="200"}'
        values: '0+900x15'
      - { series: 'kvorum_audit_lost_total{job="kvorum", instance="n1"}', values: '0x5 3x10' }
      - { series: 'kvorum_audit_lost_total{job="kvorum", instance="n2"}', values: '7x15' }
    alert_rule_test:
      - { eval_time: 5m, alertname: KvorumRefusedCallers, exp_alerts: [] }
      - eval_time: 12m
        alertname: KvorumRefusedCallers
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n1, status: '401' }
            exp_annotations:
              summary: n1 has refused 300 requests with status 401
              description: >-
                401: a caller has an old token, or guesses tokens. 403: a caller lacks a permission, or is a web page of
                another origin. The audit log and the log of the node name the callers.
      - { eval_time: 5m, alertname: KvorumAuditLogIncomplete, exp_alerts: [] }
      - eval_time: 8m
        alertname: KvorumAuditLogIncomplete
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n1 }
            exp_annotations:
              summary: The audit log of n1 lacks events
              description: The node could not write them. Check the disk, and the owner of the file.

  - name: the first refusals alert although their series did not exist before
    interval: 1m
    input_series:
      - {
          series: 'kvorum_peer_refused_total{job="kvorum", instance="n1", code="ERR_WRONG_SECRET"}',
          values: '_x5 1x20',
        }
      - {
          series: 'kvorum_peer_refused_total{job="kvorum", instance="n2", code="ERR_WRONG_SECRET"}',
          values: '_x5 0x20',
        }
      - series: 'kvorum_http_requests_total{job="kvorum", instance="n1", method="GET", route="/v1/kv/{key}", status="401"}'
        values: '_x5 15x20'
      - series: 'kvorum_http_requests_total{job="kvorum", instance="n1", method="PUT", route="/v1/kv/{key}", status="401"}'
        values: '_x5 15x20'
    alert_rule_test:
      - { eval_time: 4m, alertname: KvorumRefusedPeers, exp_alerts: [] }
      - eval_time: 6m
        alertname: KvorumRefusedPeers
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n1, code: ERR_WRONG_SECRET }
            exp_annotations:
              summary: n1 has refused a peer with a wrong secret
              description: A node has an old secret, or a stranger dials the peer port.
      - { eval_time: 21m, alertname: KvorumRefusedPeers, exp_alerts: [] }
      - { eval_time: 4m, alertname: KvorumRefusedCallers, exp_alerts: [] }
      - eval_time: 6m
        alertname: KvorumRefusedCallers
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n1, status: '401' }
            exp_annotations:
              summary: n1 has refused 30 requests with status 401
              description: >-
                401: a caller has an old token, or guesses tokens. 403: a caller lacks a permission, or is a web page of
                another origin. The audit log and the log of the node name the callers.
      - { eval_time: 11m, alertname: KvorumRefusedCallers, exp_alerts: [] }

  - name: old refusals do not alert again after failed scrapes
    interval: 1m
    input_series:
      - series: 'kvorum_peer_refused_total{job="kvorum", instance="n1", code="ERR_WRONG_SECRET"}'
        values: '1x19 stale _x19 1x10'
      - series: 'kvorum_http_requests_total{job="kvorum", instance="n1", method="GET", route="/v1/kv/{key}", status="401"}'
        values: '30x19 stale _x19 30x10'
    alert_rule_test:
      - { eval_time: 42m, alertname: KvorumRefusedPeers, exp_alerts: [] }
      - { eval_time: 42m, alertname: KvorumRefusedCallers, exp_alerts: [] }

  - name: a follower receives nothing for a while, then catches up
    interval: 1m
    input_series:
      - { series: 'kvorum_raft_commit_index{job="kvorum", instance="n1", group="1"}', values: '0+50x30' }
      - { series: 'kvorum_raft_applied_index{job="kvorum", instance="n1", group="1"}', values: '0+50x30' }
      - {
          series: 'kvorum_raft_commit_index{job="kvorum", instance="n2", group="1"}',
          values: '0+50x5 250x10 800+50x14',
        }
      - {
          series: 'kvorum_raft_applied_index{job="kvorum", instance="n2", group="1"}',
          values: '0+50x5 250x10 800+50x14',
        }
    alert_rule_test:
      - { eval_time: 12m, alertname: KvorumNodeBehind, exp_alerts: [] }
      - eval_time: 14m
        alertname: KvorumNodeBehind
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum, instance: n2 }
            exp_annotations:
              summary: 'n2 is behind the others'
              description: >-
                See the log of the node, and check its network and disk.
      - { eval_time: 20m, alertname: KvorumNodeBehind, exp_alerts: [] }
      - { eval_time: 20m, alertname: KvorumApplyLags, exp_alerts: [] }

  - name: a service stands still
    interval: 1m
    input_series:
      - { series: 'kvorum_kit_parked_events{job="stock", instance="s1", topic="orders"}', values: '0 2x24' }
      - { series: 'kvorum_kit_parked_events{job="stock", instance="s2", topic="orders"}', values: '0 1x24' }
      - { series: 'kvorum_kit_lag_seconds{job="stock", instance="s1", topic="orders"}', values: '0+60x24' }
      - { series: 'kvorum_kit_lag_seconds{job="stock", instance="s2", topic="orders"}', values: '0x24' }
      - { series: 'kvorum_kit_outbox_lag_seconds{job="shop", instance="s1"}', values: '0x4 0+60x10 0x9' }
      - { series: 'kvorum_kit_outbox_lag_seconds{job="shop", instance="s2"}', values: '_x24' }
      - { series: 'kvorum_kit_steps_total{job="shop", flow="checkout", result="failed"}', values: '0+2x24' }
      - { series: 'kvorum_kit_steps_total{job="shop", flow="checkout", result="completed"}', values: '70x24' }
      - { series: 'kvorum_kit_steps_total{job="shop", flow="refund", result="failed"}', values: '0+2x24' }
      - { series: 'kvorum_kit_steps_total{job="shop", flow="refund", result="completed"}', values: '0+1x24' }
      - { series: 'kvorum_kit_failing_steps{job="shop", instance="s1", flow="checkout"}', values: '0x4 2x24' }
      - { series: 'kvorum_kit_failing_steps{job="shop", instance="s2", flow="checkout"}', values: '0x4 1x24' }
      - { series: 'kvorum_kit_failing_steps{job="shop", instance="s1", flow="refund"}', values: '0 1 0 1 1 0x24' }
      - { series: 'kvorum_kit_runs_total{job="shop", flow="report", result="failed"}', values: '0x4 1x24' }
      - { series: 'kvorum_kit_runs_total{job="shop", flow="report", result="completed"}', values: '0x28' }
      - { series: 'kvorum_kit_runs_total{job="shop", flow="checkout", result="failed"}', values: '0+1x28' }
      - { series: 'kvorum_kit_runs_total{job="shop", flow="checkout", result="completed"}', values: '0+20x28' }
      - { series: 'kvorum_kit_stuck_runs{job="shop", instance="s1", flow="refund"}', values: '0 1x24' }
      - { series: 'kvorum_kit_stuck_runs{job="shop", instance="s2", flow="refund"}', values: '0 2x24' }
      - { series: 'kvorum_kit_run_lag_seconds{job="shop", instance="s1", flow="refund"}', values: '1200+60x24' }
      - { series: 'kvorum_kit_run_lag_seconds{job="shop", instance="s2", flow="refund"}', values: '0x24' }
    alert_rule_test:
      - { eval_time: 10m, alertname: KvorumEventsParked, exp_alerts: [] }
      - eval_time: 12m
        alertname: KvorumEventsParked
        exp_alerts:
          - exp_labels: { severity: warning, job: stock, topic: orders }
            exp_annotations:
              summary: stock has 3 parked events of orders
              description: 'Their handler fails or is missing, and later events of the same keys wait: `kvorum kit parked stock`.'
      - { eval_time: 5m, alertname: KvorumEventsWait, exp_alerts: [] }
      - eval_time: 10m
        alertname: KvorumEventsWait
        exp_alerts:
          - exp_labels: { severity: warning, job: stock, topic: orders }
            exp_annotations:
              summary: 'stock: an event of orders has waited for 10m 0s'
              description: Its handlers are too slow, or stand still. See the log of the service, or add instances.
      - { eval_time: 4m, alertname: KvorumStepsFail, exp_alerts: [] }
      - eval_time: 8m
        alertname: KvorumStepsFail
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, flow: checkout }
            exp_annotations:
              summary: 'shop: 3 steps of the flow checkout fail'
              description: 'Their runs wait: `kvorum kit runs shop` shows them with their errors. Runbook at docs/workflows/stuck-runs.md#an-order-is-stuck'
      - { eval_time: 4m, alertname: KvorumRunsFail, exp_alerts: [] }
      - eval_time: 6m
        alertname: KvorumRunsFail
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, flow: report }
            exp_annotations:
              summary: 'shop: most runs of the flow report fail'
              description: The log of the service has the errors of runs that no caller waits for.
      - { eval_time: 12m, alertname: KvorumOutboxWaits, exp_alerts: [] }
      - eval_time: 14m
        alertname: KvorumOutboxWaits
        exp_alerts:
          - exp_labels: { severity: warning, job: shop }
            exp_annotations:
              summary: 'shop: accepted work has waited in the outbox for 9m 0s'
              description: The service does not reach the cluster, or a topic or the service is full. See its log.
      - { eval_time: 20m, alertname: KvorumOutboxWaits, exp_alerts: [] }
      - eval_time: 20m
        alertname: KvorumFlowStandsStill
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, flow: checkout }
            exp_annotations:
              summary: 'shop: all steps of the flow checkout fail'
              description: '`kvorum kit runs shop` shows the unfinished runs with their errors. Runbook at docs/workflows/stuck-runs.md#an-order-is-stuck'
      - { eval_time: 10m, alertname: KvorumRunsStuck, exp_alerts: [] }
      - eval_time: 12m
        alertname: KvorumRunsStuck
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, flow: refund }
            exp_annotations:
              summary: shop has 3 stuck runs of refund
              description: 'They need help: `kvorum kit runs shop` shows the reasons. Runbook at docs/workflows/stuck-runs.md#an-order-is-stuck'
      - { eval_time: 12m, alertname: KvorumRunsWithoutProgress, exp_alerts: [] }
      - eval_time: 20m
        alertname: KvorumRunsWithoutProgress
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, flow: refund }
            exp_annotations:
              summary: 'shop: a run of refund has made no progress for 40m 0s'
              description: Its step takes too long, or no instance has a version with this flow. See `kvorum kit runs shop`. Runbook at docs/workflows/stuck-runs.md#an-order-is-stuck

  - name: a subscriber is down and its topic fills
    interval: 1m
    input_series:
      - series: 'kvorum_kit_subscriber_lag_seconds{job="shop", instance="s1", topic="orders", subscriber="billing"}'
        values: '0+60x60'
      - series: 'kvorum_kit_subscriber_lag_seconds{job="shop", instance="s1", topic="orders", subscriber="mail"}'
        values: '1x60'
      - { series: 'kvorum_kit_topic_fill_ratio{job="shop", instance="s1", topic="orders"}', values: '0+0.01x60' }
    alert_rule_test:
      - { eval_time: 30m, alertname: KvorumSubscriberBehind, exp_alerts: [] }
      - eval_time: 40m
        alertname: KvorumSubscriberBehind
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, topic: orders, subscriber: billing }
            exp_annotations:
              summary: billing is 40m 0s behind in the topic orders
              description: >-
                Its events fill the topic. Start it, or if it no longer subscribes:
                `kvorum kit unsubscribe orders billing`.
      - { eval_time: 45m, alertname: KvorumTopicFilling, exp_alerts: [] }
      - eval_time: 55m
        alertname: KvorumTopicFilling
        exp_alerts:
          - exp_labels: { severity: critical, job: shop, topic: orders, subscriber: billing }
            exp_annotations:
              summary: 'The topic orders is more than half full: billing is behind'
              description: >-
                When it is full, no subscriber gets new events. Start billing, or if it no longer subscribes:
                `kvorum kit unsubscribe orders billing`.

  - name: two databases lose commits
    interval: 1m
    input_series:
      - { series: 'kvorum_kit_lost_commits_total{job="shop", result="unrepaired"}', values: '0x69 2x70' }
      - { series: 'kvorum_kit_lost_commits_total{job="books", result="repaired"}', values: '_x70 3x70' }
    alert_rule_test:
      - { eval_time: 65m, alertname: KvorumCommitsLost, exp_alerts: [] }
      - eval_time: 72m
        alertname: KvorumCommitsLost
        exp_alerts:
          - exp_labels: { severity: critical, job: shop, result: unrepaired }
            exp_annotations:
              summary: 'The database of shop has lost commits: unrepaired'
              description: The log of the service names each unrepaired event. Other data may be lost too.
          - exp_labels: { severity: critical, job: books, result: repaired }
            exp_annotations:
              summary: 'The database of books has lost commits: repaired'
              description: The log of the service names each unrepaired event. Other data may be lost too.
      - { eval_time: 135m, alertname: KvorumCommitsLost, exp_alerts: [] }

  - name: runs act without copies for minutes, and not only after a failover of the database
    interval: 1m
    input_series:
      - { series: 'kvorum_kit_uncopied_runs{job="shop", instance="s1"}', values: '0 3x9 0x9' }
      - { series: 'kvorum_kit_uncopied_runs{job="stock", instance="s1"}', values: '0 1 1 0x17' }
    alert_rule_test:
      - { eval_time: 4m, alertname: KvorumRunsUncopied, exp_alerts: [] }
      - eval_time: 7m
        alertname: KvorumRunsUncopied
        exp_alerts:
          - exp_labels: { severity: warning, job: shop }
            exp_annotations:
              summary: 'shop: runs act without copies of their journals'
              description: >-
                After a restore of the cluster, they may pay twice. Check the database of the service, and its log
                for errors of the table kit_journals.
      - { eval_time: 12m, alertname: KvorumRunsUncopied, exp_alerts: [] }
