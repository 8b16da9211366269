# Prometheus for three nodes with TLS. On Kubernetes, see kubernetes.yml.
#
# As soon as the nodes have an HTTP token or an access policy, /metrics needs a token, too. Give
# Prometheus one that reads no keys, of a principal with `"roles": ["monitor"]`
# (docs/operate/access-control.md):
#
#   kvorum access token prometheus --ttl 366d > /etc/prometheus/kvorum.token
#
# Without an access policy, copy the HTTP token. Prometheus reads a changed file without a restart.
global:
  scrape_interval: 10s
  evaluation_interval: 10s

rule_files: [alerts.yml]

scrape_configs:
  # The alerts need this name.
  - job_name: kvorum
    scheme: https
    tls_config: { ca_file: /etc/prometheus/kvorum-ca.crt }
    authorization: { credentials_file: /etc/prometheus/kvorum.token }
    static_configs:
      - targets: ['10.0.0.1:7143', '10.0.0.2:7143', '10.0.0.3:7143']
      # With cells, list the nodes of each cell with its label. Alerts and dashboard need it:
      # - { targets: ['10.0.0.1:7143', '10.0.0.2:7143', '10.0.0.3:7143'], labels: { cell: '0' } }
      # - { targets: ['10.0.0.1:7153', '10.0.0.2:7153', '10.0.0.3:7153'], labels: { cell: '1' } }
