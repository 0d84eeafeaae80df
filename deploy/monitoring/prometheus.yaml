# What alerts.yaml and dashboard.json expect: the job `stator`, each node a target, and a label `cluster`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yaml

scrape_configs:
  - job_name: stator
    static_configs:
      # Each node's --metrics-listen, or without that its --listen.
      - targets: ["10.0.0.1:9100", "10.0.0.2:9100", "10.0.0.3:9100"]
        labels:
          cluster: production
