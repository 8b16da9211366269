# Prometheus for the pods of ../kubernetes/kvorum.yaml in the namespace `default`.
#
# The pods have an HTTP token, so /metrics needs one, too. Put it into a secret of its own, and mount
# that at /etc/kvorum in the pod of Prometheus. The secret `kvorum` also has the cluster secret.
# prometheus.yml explains which token to take.
global:
  scrape_interval: 10s
  evaluation_interval: 10s

rule_files: [alerts.yml]

scrape_configs:
  # The alerts need this name.
  - job_name: kvorum
    authorization: { credentials_file: /etc/kvorum/token }
    dns_sd_configs:
      # The port `http` of each pod, also of those that are not ready.
      - names: [_http._tcp.kvorum.default.svc.cluster.local]
      # With the cells of ../kubernetes/cells.sh, name each cell instead:
      # - names:
      #     - _http._tcp.kvorum-cell0.default.svc.cluster.local
      #     - _http._tcp.kvorum-cell1.default.svc.cluster.local
    relabel_configs:
      # Alerts and dashboard tell cells apart by this label.
      - source_labels: [__meta_dns_name]
        regex: '_http\._tcp\.kvorum-cell(\d+)\..*'
        target_label: cell
