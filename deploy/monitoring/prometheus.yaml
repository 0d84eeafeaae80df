# alerts.yaml and dashboard.json expect the job `stator`, one target per node, and a `cluster` label.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yaml

scrape_configs:
  - job_name: stator
    static_configs:
      # Each node's --metrics-listen, or its --listen if that is not set.
      - targets: ["10.0.0.1:9100", "10.0.0.2:9100", "10.0.0.3:9100"]
        labels:
          cluster: production
