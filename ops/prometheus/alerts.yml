# Alerts for Kvorum, for `rule_files` of Prometheus. docs/reference/alerts.md has their remedies.
#
# Nodes are scraped at GET /metrics of their HTTP address, with the job name `kvorum`: see
# prometheus.yml. The nodes of several cells also need the label `cell`: otherwise a healthy cell
# hides the faults of another.
#
# The members judge their state themselves, by the checks of `kvorum doctor`, and report each problem
# as `kvorum_finding`. A rule on that metric only says how long the problem may last.
groups:
  - name: kvorum
    rules:
      - alert: KvorumNoLeader
        # Nodes that are down have no series but `up`, and pods that are gone not even that. They
        # count as gone only if they were there, so a new Prometheus is quiet until its first scrape.
        # A cell that is gone beside others may have been given up, so it counts for a day only.
        expr: >-
          count by (job, cell) (
            kvorum_raft_has_leader or up{job="kvorum"} or last_over_time(up{job="kvorum", cell!=""}[1d])
            or (last_over_time(up{job="kvorum"}[1h]) or ALERTS{alertname="KvorumNoLeader", job="kvorum"})
            and on (job) absent(up{job="kvorum"})
          )
          unless max by (job, cell) (kvorum_raft_has_leader) == 1
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: '{{ with $labels.cell }}Cell {{ . }}{{ else }}The cluster{{ end }} has no leader'
          description: >-
            Writes wait. Start a majority of the voters, and check that they reach each other. If `kvorum status`
            shows a leader, Prometheus reaches no member: check its token and certificates.

      - alert: KvorumNodeWithoutLeader
        expr: kvorum_raft_has_leader == 0 and on (job, cell) (max by (job, cell) (kvorum_raft_has_leader) == 1)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} knows no leader'
          description: Other nodes do. Check the network of this node, and its log.

      - alert: KvorumNodeDown
        expr: up{job="kvorum"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} does not answer'
          description: Another failure may stop the cluster. Start the node, or replace the member.

      - alert: KvorumVoterUnreachable
        # A node that is cut off reaches nobody, so it counts only if no other node has a leader.
        expr: >-
          max by (job, cell, subject) (
            kvorum_finding{alert="KvorumVoterUnreachable"}
            unless on (job, cell, instance)
            (kvorum_raft_has_leader == 0 and on (job, cell) max by (job, cell) (kvorum_raft_has_leader) == 1)
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The voter {{ $labels.subject }}{{ with $labels.cell }} in cell {{ . }}{{ end }} is unreachable'
          description: Another failure may stop the cluster. Start the node, or replace the member.

      - alert: KvorumFewVoters
        expr: max by (job, cell) (kvorum_finding{alert="KvorumFewVoters"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Fewer than three instances vote{{ with $labels.cell }} in cell {{ . }}{{ end }}'
          description: The loss of one voter ends the cluster. Run at least three instances.

      - alert: KvorumFrequentElections
        # Each node that was restarted or replaced explains one election. Its counters begin again,
        # or they end, as in a deploy with new names.
        expr: >-
          max by (job, cell) (changes(kvorum_raft_term[15m]))
          > 3 + sum by (job, cell) (
            (present_over_time(kvorum_store_batches_total[15m]) unless kvorum_store_batches_total)
            or (resets(kvorum_store_batches_total[15m]) > bool 0)
          )
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} elections in 15 minutes{{ with $labels.cell }} in cell {{ . }}{{ end }}'
          description: A slow disk, a busy processor or the network interrupts the heartbeats of the leader.

      - alert: KvorumApplyLags
        expr: kvorum_finding{alert="KvorumApplyLags"}
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} applies its entries late'
          description: The node cannot keep up with the writes. Write less, or give it a faster machine.

      - alert: KvorumNodeBehind
        # The finding counts entries. With few writes, only the index of two minutes ago shows the lag.
        expr: >-
          max by (job, cell, instance) (
            kvorum_finding{alert="KvorumNodeBehind"}
            or max by (job, cell, group) (kvorum_raft_commit_index offset 2m)
            - on (job, cell, group) group_right () kvorum_raft_applied_index > 0
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} is behind the others'
          description: See the log of the node, and check its network and disk.

      - alert: KvorumReplicaDiverged
        # A member that differs from a majority is marked, and has the next alert if that lasts.
        expr: >-
          max by (job, cell) (kvorum_finding{alert="KvorumReplicaDiverged"})
          unless on (job, cell) kvorum_finding{alert="KvorumRepairOverdue"}
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'The states of members differ{{ with $labels.cell }} in cell {{ . }}{{ end }}'
          description: No member is being repaired. The log of each node names the members that differ.

      - alert: KvorumRepairOverdue
        expr: kvorum_finding{alert="KvorumRepairOverdue"}
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} has not repaired its state'
          description: It needs a healthy member, and room for a second copy of the state. See its log.

      - alert: KvorumTwoClusters
        expr: kvorum_finding{alert="KvorumTwoClusters"}
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} meets another cluster'
          description: Both may grant the same lock. Its log names the other cluster. Stop one of the two.

      - alert: KvorumRepeatedRepairs
        expr: kvorum_finding{alert="KvorumRepeatedRepairs"}
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} has repaired its state more than once in a day'
          description: Its disk or its memory is failing. Move the member to another machine.

      - alert: KvorumLogDamaged
        expr: kvorum_finding{alert="KvorumLogDamaged"}
        labels: { severity: warning }
        annotations:
          summary: 'The log of {{ $labels.instance }} is damaged'
          description: The member cannot repair its log, and may not start again. Replace it.

      - alert: KvorumMemberStalled
        expr: kvorum_finding{alert="KvorumMemberStalled"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} applies nothing: it waits for its {{ $labels.subject }}'
          description: Treat the member as if it were down. Check its disk and its network, and see its log.

      - alert: KvorumMemberSick
        expr: kvorum_finding{alert="KvorumMemberSick"}
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} works much worse than the other voters'
          description: >-
            If another voter fails, each write waits for this one. `kvorum doctor` names the cause: disk, processor
            or network. Mend the host, or replace the member.

      - alert: KvorumSlowDisk
        expr: kvorum_finding{alert="KvorumSlowDisk"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The disk of {{ $labels.instance }} is slow'
          description: Each write waits for the disks of a majority. Look for errors in `dmesg`, and use a local SSD.

      - alert: KvorumDiskFilling
        expr: kvorum_disk_free_bytes and on (job, cell, instance) kvorum_finding{alert="KvorumDiskFilling"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B left'
          description: Without space, the node stops. Delete other files, or enlarge the disk.

      - alert: KvorumDiskFull
        expr: kvorum_disk_free_bytes and on (job, cell, instance) kvorum_finding{alert="KvorumDiskFilling"} == 2
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'The disk of {{ $labels.instance }} is almost full: {{ $value | humanize1024 }}B left'
          description: The node is about to stop. Delete other files, or enlarge the disk.

      - alert: KvorumStoreFilling
        expr: max by (job, cell) (kvorum_finding{alert="KvorumStoreFilling"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The store{{ with $labels.cell }} in cell {{ . }}{{ end }} takes more than {{ if eq $value 2.0 }}95{{ else }}80{{ end }} % of its quota, or of a limit'
          description: At 100 % new keys, leases or counters are refused. Run `kvorum doctor`, which says what to delete.

      - alert: KvorumBackupTooOld
        expr: max by (job, cell, subject) (kvorum_finding{alert="KvorumBackupTooOld"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'No backup{{ with $labels.cell }} of cell {{ . }}{{ end }} has been confirmed in time{{ with $labels.subject }}, reason: {{ . }}{{ end }}'
          description: >-
            Look for `backup failed` in the logs of the members. Without --backup-to, check your own job: after
            any other way than `kvorum snapshot save FILE`, it must end with `kvorum snapshot confirm`.

      - alert: KvorumCertificateExpires
        expr: kvorum_finding{alert="KvorumCertificateExpires"}
        labels: { severity: warning }
        annotations:
          summary: 'The certificate of {{ $labels.instance }} expires soon'
          description: '`kvorum doctor` says when. Run `kvorum init` and install its files, or replace the files of --tls-cert and --tls-key.'

      - alert: KvorumCertificateRefused
        expr: kvorum_finding{alert="KvorumCertificateRefused"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} cannot use its new certificate'
          description: It serves the former one. The log of the node has the reason. Replace the files again.

      - alert: KvorumCredentialExpires
        expr: max by (job, cell, subject) (kvorum_finding{alert="KvorumCredentialExpires"})
        # A caller that has just got its new credential is known by the old one for a little longer.
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'A credential expires soon: {{ $labels.subject }}'
          description: '`kvorum doctor` says when. Follow docs/operate/credentials.md; no restart is needed.'

      - alert: KvorumOpenToAnonymous
        expr: max by (job, cell) (kvorum_finding{alert="KvorumOpenToAnonymous"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Callers without a token may write all keys{{ with $labels.cell }} of cell {{ . }}{{ end }}, or remove members'
          description: Remove the principal `anonymous` from the access policy, or limit it to some prefixes.

      - alert: KvorumSecretsDiffer
        expr: max by (job, cell) (kvorum_finding{alert="KvorumSecretsDiffer"})
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: 'The members{{ with $labels.cell }} in cell {{ . }}{{ end }} have different secrets'
          description: A change of the secret is unfinished. `kvorum doctor` names the members, and the step that is due.

      - alert: KvorumRefusedPeers
        # increase() misses the events before the first scrape of a series. So a new series counts with
        # its whole value. A series is not new after a gap of less than an hour.
        expr: >-
          (kvorum_peer_refused_total{code="ERR_WRONG_SECRET"}
          unless last_over_time(kvorum_peer_refused_total[1h] offset 15m)
          or increase(kvorum_peer_refused_total{code="ERR_WRONG_SECRET"}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} has refused a peer with a wrong secret'
          description: A node has an old secret, or a stranger dials the peer port.

      - alert: KvorumRefusedRequests
        expr: rate(kvorum_http_shed_total[5m]) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} refuses {{ $value | humanize }} requests a second'
          description: 'The limit is {{ $labels.reason }}.'

      - alert: KvorumRefusedCallers
        # A person with a wrong token gives up sooner. A new series counts as in KvorumRefusedPeers.
        expr: >-
          sum by (job, cell, instance, status) (kvorum_http_requests_total{status=~"401|403"}
          unless last_over_time(kvorum_http_requests_total{status=~"401|403"}[1h] offset 5m)
          or increase(kvorum_http_requests_total{status=~"401|403"}[5m])) > 20
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} has refused {{ $value | humanize }} requests with status {{ $labels.status }}'
          description: >-
            401: a caller has an old token, or guesses tokens. 403: a caller lacks a permission, or is a web page of
            another origin. The audit log and the log of the node name the callers.

      - alert: KvorumAuditLogIncomplete
        expr: increase(kvorum_audit_lost_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: 'The audit log of {{ $labels.instance }} lacks events'
          description: The node could not write them. Check the disk, and the owner of the file.

  # Services that use kvorum/kit are scraped at GET /metrics of their `healthPort`. Name the job like
  # the service: the advised commands take it for that.
  - name: kvorum-kit
    rules:
      - alert: KvorumEventsParked
        expr: sum by (job, topic) (kvorum_kit_parked_events) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }} has {{ $value }} parked events of {{ $labels.topic }}'
          description: 'Their handler fails or is missing, and later events of the same keys wait: `kvorum kit parked {{ $labels.job }}`.'

      - alert: KvorumCommitsLost
        # The second part finds an instance that has counted a loss before its first scrape.
        expr: >-
          sum by (job, result) (
            increase(kvorum_kit_lost_commits_total[1h]) > 0
            or kvorum_kit_lost_commits_total > 0 unless kvorum_kit_lost_commits_total offset 1h
          )
        labels: { severity: critical }
        annotations:
          summary: 'The database of {{ $labels.job }} has lost commits: {{ $labels.result }}'
          description: The log of the service names each unrepaired event. Other data may be lost too.

      - alert: KvorumEventsWait
        expr: max by (job, topic) (kvorum_kit_lag_seconds) > 300
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }}: an event of {{ $labels.topic }} has waited for {{ $value | humanizeDuration }}'
          description: Its handlers are too slow, or stand still. See the log of the service, or add instances.

      - alert: KvorumSubscriberBehind
        # From the publisher of the topic, so it also fires while the subscriber is down.
        expr: max by (job, topic, subscriber) (kvorum_kit_subscriber_lag_seconds) > 1800
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.subscriber }} is {{ $value | humanizeDuration }} behind in the topic {{ $labels.topic }}'
          description: >-
            Its events fill the topic. Start it, or if it no longer subscribes:
            `kvorum kit unsubscribe {{ $labels.topic }} {{ $labels.subscriber }}`.

      - alert: KvorumTopicFilling
        # The slowest subscriber of each topic that is half full.
        expr: >-
          topk by (job, topic) (1, max by (job, topic, subscriber) (kvorum_kit_subscriber_lag_seconds))
          and on (job, topic) max by (job, topic) (kvorum_kit_topic_fill_ratio) > 0.5
        labels: { severity: critical }
        annotations:
          summary: 'The topic {{ $labels.topic }} is more than half full: {{ $labels.subscriber }} is behind'
          description: >-
            When it is full, no subscriber gets new events. Start {{ $labels.subscriber }}, or if it no longer
            subscribes: `kvorum kit unsubscribe {{ $labels.topic }} {{ $labels.subscriber }}`.

      - alert: KvorumStepsFail
        # A step counts after 5 s. Retries usually succeed before.
        expr: sum by (job, flow) (kvorum_kit_failing_steps) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }}: {{ $value }} steps of the flow {{ $labels.flow }} fail'
          description: 'Their runs wait: `kvorum kit runs {{ $labels.job }}` shows them with their errors. Runbook at docs/workflows/stuck-runs.md#an-order-is-stuck'

      - alert: KvorumRunsFail
        # Some runs fail as intended, for example if a card is declined.
        expr: >-
          sum by (job, flow) (increase(kvorum_kit_runs_total{result="failed"}[15m]))
          > 0.5 * sum by (job, flow) (increase(kvorum_kit_runs_total[15m]))
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }}: most runs of the flow {{ $labels.flow }} fail'
          description: The log of the service has the errors of runs that no caller waits for.

      - alert: KvorumRunsUncopied
        # The copies catch up within seconds after a restart or failover of the database.
        expr: sum by (job) (kvorum_kit_uncopied_runs) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }}: runs act without copies of their journals'
          description: >-
            After a restore of the cluster, they may pay twice. Check the database of the service, and its log for
            errors of the table kit_journals.

      - alert: KvorumOutboxWaits
        expr: max by (job) (kvorum_kit_outbox_lag_seconds) > 300
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }}: accepted work has waited in the outbox for {{ $value | humanizeDuration }}'
          description: The service does not reach the cluster, or a topic or the service is full. See its log.

      - alert: KvorumCellUnreachable
        expr: count by (job, cell) (kvorum_kit_cell_up == 0)
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }}: {{ $value }} instances do not reach cell {{ $labels.cell }}'
          description: If no instance does, the runs and events of this cell wait. See `kvorum status --cells`.

      - alert: KvorumFlowStandsStill
        # A failed step is repeated, so a run that stands still leaves failed attempts.
        expr: >-
          sum by (job, flow) (increase(kvorum_kit_steps_total{result="failed"}[15m])) > 0
          unless sum by (job, flow) (increase(kvorum_kit_steps_total{result="completed"}[15m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }}: all steps of the flow {{ $labels.flow }} fail'
          description: '`kvorum kit runs {{ $labels.job }}` shows the unfinished runs with their errors. Runbook at docs/workflows/stuck-runs.md#an-order-is-stuck'

      - alert: KvorumRunsStuck
        expr: sum by (job, flow) (kvorum_kit_stuck_runs) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }} has {{ $value }} stuck runs of {{ $labels.flow }}'
          description: 'They need help: `kvorum kit runs {{ $labels.job }}` shows the reasons. Runbook at docs/workflows/stuck-runs.md#an-order-is-stuck'

      - alert: KvorumRunsWithoutProgress
        expr: max by (job, flow) (kvorum_kit_run_lag_seconds) > 1800
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }}: a run of {{ $labels.flow }} has made no progress for {{ $value | humanizeDuration }}'
          description: Its step takes too long, or no instance has a version with this flow. See `kvorum kit runs {{ $labels.job }}`. Runbook at docs/workflows/stuck-runs.md#an-order-is-stuck
