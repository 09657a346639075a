# Prometheus configuration for a three-node cluster. Run: prometheus --config.file=prometheus.yml
# Set ottla.http.listener on each node, with the port used in targets below.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: ottla
    # For a secured cluster, with User:prometheus in the nodes' ottla.metrics.users:
    # scheme: https
    # tls_config: {ca_file: ca.pem}
    # basic_auth: {username: prometheus, password_file: password}
    static_configs:
      - targets: ["node-1:8080", "node-2:8080", "node-3:8080"]
  # Each further cluster, such as a standby, has its own job:
  # - job_name: ottla-west
  #   static_configs:
  #     - targets: ["west-1:8080", "west-2:8080", "west-3:8080"]
